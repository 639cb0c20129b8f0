/** The data that is pinned to one node. Pure. */
import type { StatefulSlotView } from "../src/swarm/volumes/slot-views.ts";

export const slotsPinnedTo = (nodeId: string, slots: readonly StatefulSlotView[]): StatefulSlotView[] =>
  slots
    .map((slot) => ({
      ...slot,
      volumes: slot.volumes.filter(({ node, pin }) => node?.id === nodeId && pin === "pinned"),
    }))
    .filter(({ volumes }) => volumes.length > 0);

/** For the dialog that removes the node. `pinned` is undefined if the slots have not been loaded. */
export function pinnedDataWarnings(pinned: readonly StatefulSlotView[] | undefined, reference: string): string[] {
  if (!pinned) return ["It is not known whether data is pinned to this node. Check with skein service ls."];
  const warnings = pinned.map(({ name, volumes }) => {
    const sources = volumes.map(({ source }) => source).join(", ");
    return `The data of ${name} (${sources}) is pinned to this node. The slot stays down until that data returns, is restored or is given up.`;
  });
  const remedy = `If the host is lost, run skein hosts remove ${reference} --lost instead, which also runs the restore jobs.`;
  return warnings.length > 0 ? [...warnings, remedy] : [];
}

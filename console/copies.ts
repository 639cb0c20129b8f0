/** Relates the volumes and old copies on the nodes to the stateful slots. Pure. */
import type { SlotVolumeView, StatefulSlotView } from "../src/swarm/volumes/slot-views.ts";
import { list } from "./format.ts";

export interface VolumeUse {
  readonly slot: StatefulSlotView;
  readonly volume: SlotVolumeView;
}

const isLocalVolume = ({ kind }: SlotVolumeView) => kind === "local" || kind === "anonymous";

/** By the name of a local volume. */
export const volumeUses = (slots: readonly StatefulSlotView[]): Map<string, VolumeUse[]> =>
  Map.groupBy(
    slots.flatMap((slot) => slot.volumes.flatMap((volume) => (isLocalVolume(volume) ? { slot, volume } : []))),
    ({ volume }) => volume.source,
  );

/** Takes the old copies from an earlier list. */
export function withOldCopies(
  slots: readonly StatefulSlotView[],
  earlier: readonly StatefulSlotView[],
): StatefulSlotView[] {
  const known = new Map(
    earlier.flatMap(({ name, volumes }) => volumes.map(({ source, oldCopies }) => [`${name} ${source}`, oldCopies])),
  );
  return slots.map((slot) => ({
    ...slot,
    volumes: slot.volumes.map((volume) => ({ ...volume, oldCopies: known.get(`${slot.name} ${volume.source}`) ?? [] })),
  }));
}

const MAX_NAMED = 3;

function namesOf(uses: readonly VolumeUse[]): string {
  const names = uses.slice(0, MAX_NAMED).map(({ slot }) => slot.name);
  return list(uses.length > MAX_NAMED ? [...names, `${uses.length - MAX_NAMED} more`] : names);
}

/** What a node's volume is to the slots that use its name; undefined if none does. */
export function copyRole(
  nodeId: string,
  uses: readonly VolumeUse[] = [],
): { isCurrent: boolean; text: string } | undefined {
  const placed = uses.filter(({ volume }) => volume.node);
  const here = placed.filter(({ volume }) => volume.node?.id === nodeId && volume.pin !== "displaced");
  if (here.length > 0) return { isCurrent: true, text: `current data of ${namesOf(here)}` };
  for (const { slot, volume } of placed) {
    const copy = volume.otherCopies.find((one) => one.nodeId === nodeId);
    if (copy)
      return {
        isCurrent: false,
        text: `${copy.superseded ? "superseded" : "another"} copy of the data of ${slot.name}`,
      };
  }
  return placed.length > 0 ? { isCurrent: false, text: `not the copy used by ${namesOf(placed)}` } : undefined;
}

/** Why an old copy may be the last one; "" if the data that replaced it is on a node that responds. */
export function lastCopyWarning(owners: readonly VolumeUse[]): string {
  if (owners.length === 0) return "No slot is known to have a newer copy. Check that you have one.";
  const unavailable = owners.filter(
    ({ volume: { node, pin } }) => pin === "displaced" || !node || !["ready", "paused", "drained"].includes(node.state),
  );
  return unavailable.length > 0
    ? `The current data of ${namesOf(unavailable)} is not available, so this may be the only copy.`
    : "";
}

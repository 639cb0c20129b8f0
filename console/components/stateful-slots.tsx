/** The table of stateful slots: the same rows as `skein service ls`. */
import type { ComponentChildren } from "preact";
import { databaseText, otherCopyText, pinText, sourceText } from "../../src/swarm/volumes/slot-texts.ts";
import type { SlotVolumeView, StatefulSlotView } from "../../src/swarm/volumes/slot-views.ts";
import { bytes, count, list } from "../format.ts";
import { nodeAt, serviceAt } from "../router.ts";
import { Table } from "./common.tsx";

interface SlotTableProps {
  readonly slots: readonly StatefulSlotView[];
  /** The content of a last column, in each slot's first row. */
  readonly move?: (slot: StatefulSlotView) => ComponentChildren;
}

const pinTones = { pinned: "", pending: "soft", none: "soft", held: "warn", displaced: "bad" } as const;

export function SlotTable({ slots, move }: SlotTableProps) {
  return (
    <Table
      heads={["Slot", "Volume", "Node", "Pin", "Old copies", ...(move ? ["Move"] : [])]}
      rows={slots.flatMap((slot) => slot.volumes.map((volume, at) => ({ slot, volume, isFirst: at === 0 })))}
      row={({ slot, volume, isFirst }) => (
        <tr key={`${slot.name} ${volume.source}`}>
          <td class="name">
            <a href={serviceAt(slot.service)}>{slot.name}</a>
            {slot.task?.state !== "running" && <span class="why soft">{slot.task?.state ?? "no task"}</span>}
          </td>
          <td>
            <span class="mono">{sourceText(volume)}</span>
            {volume.database && <span class="why soft">database: {databaseText(volume)}</span>}
            {volume.otherCopies.map((copy) => (
              <span key={copy.nodeId} class="why warn">
                {otherCopyText(copy)}
              </span>
            ))}
          </td>
          <td class="tight">
            {volume.node && <span class="narrow soft">on </span>}
            {volume.node && <DataNode node={volume.node} />}
          </td>
          <td class={`tight ${volume.kind === "anonymous" && volume.pin === "none" ? "warn" : pinTones[volume.pin]}`}>
            {pinText(slot, volume).startsWith("by ") && <span class="narrow">pinned </span>}
            {pinText(slot, volume)}
          </td>
          <td>{volume.oldCopies.length > 0 && <OldCopyLink volume={volume} />}</td>
          {move && <td>{isFirst && move(slot)}</td>}
        </tr>
      )}
    />
  );
}

function DataNode({ node: { id, name, state } }: { readonly node: NonNullable<SlotVolumeView["node"]> }) {
  return (
    <>
      {state === "removed" ? (
        name
      ) : (
        <a class="text" href={nodeAt(id)}>
          {name}
        </a>
      )}
      {state !== "ready" && (
        <span class={["down", "left", "removed"].includes(state) ? "bad" : "warn"}> ({state})</span>
      )}
    </>
  );
}

function OldCopyLink({ volume: { source, oldCopies } }: { readonly volume: SlotVolumeView }) {
  const size = oldCopies.reduce((sum, copy) => sum + copy.bytes, 0);
  return (
    <a href={`/volumes?${new URLSearchParams({ q: `name:${source}` })}`}>
      {count(oldCopies.length, "old copy", "old copies")} on {list([...new Set(oldCopies.map(({ node }) => node))])},{" "}
      {bytes(size)}
    </a>
  );
}

export function UnlistedCopies({
  nodes = [],
}: {
  readonly nodes: readonly { readonly node: string; readonly reason: string }[] | undefined;
}) {
  return (
    <>
      {[...Map.groupBy(nodes, ({ reason }) => reason)].map(([reason, group]) => (
        <p key={reason} class="warn">
          Old copies on <b>{list(group.map(({ node }) => node))}</b> are not listed: {reason}.
        </p>
      ))}
    </>
  );
}

/** Stateful slots as text, for `skein service ls` and `skein show service`. This file does no I/O. */
import { withoutWaitingMark } from "../../swarm/specs/start-order.ts";
import { shortId } from "../../base/id.ts";
import { formatSize } from "../../base/size.ts";
import { databaseText, otherCopyText, pinText, sourceText } from "../../swarm/volumes/slot-texts.ts";
import type { SlotVolumeView, StatefulSlotView } from "../../swarm/volumes/slot-views.ts";
import { table } from "./table.ts";

function nodeText({ node }: SlotVolumeView): string {
  if (!node) return "";
  return node.state === "ready" ? node.name : `${node.name} (${node.state})`;
}

function oldCopiesText({ oldCopies }: SlotVolumeView): string {
  const newest = oldCopies.at(-1);
  if (!newest) return "";
  const rest = oldCopies.length > 1 ? ` and ${oldCopies.length - 1} older` : "";
  return `${shortId(newest.id)} on ${newest.node} (${formatSize(newest.bytes)})${rest}`;
}

/** Formats a table with a row for each volume, followed by notes on task errors and on other copies of the data. */
export function slotsText(slots: readonly StatefulSlotView[]): string {
  const hasDatabases = slots.some(({ volumes }) => volumes.some(({ database }) => database));
  const rows = slots.flatMap((slot) =>
    slot.volumes.map((volume) => [
      slot.name,
      slot.task?.state ?? "no task",
      sourceText(volume),
      nodeText(volume),
      pinText(slot, volume),
      ...(hasDatabases ? [databaseText(volume)] : []),
      oldCopiesText(volume),
    ]),
  );
  const notes = slots.flatMap(({ name, task, volumes }) => [
    ...(task?.message ? [`${name}: ${withoutWaitingMark(task.message)}\n`] : []),
    ...volumes.flatMap(({ source, otherCopies }) =>
      otherCopies.map((copy) => `${name}: volume ${source}: ${otherCopyText(copy)}\n`),
    ),
  ]);
  return (
    table(["SLOT", "STATE", "VOLUME", "NODE", "PIN", ...(hasDatabases ? ["DATABASE"] : []), "OLD COPIES"], rows) +
    (notes.length > 0 ? `\n${notes.join("")}` : "")
  );
}

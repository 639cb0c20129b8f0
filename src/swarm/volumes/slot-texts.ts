/** Describes a slot's volumes and pins for users. `skein service ls` and the console share these texts. */
import type { SlotVolumeView, StatefulSlotView } from "./slot-views.ts";

const defaultReasons: Partial<Record<SlotVolumeView["kind"], string>> = {
  local: "named volume",
  bind: "local directory",
  anonymous: "database's VOLUME",
};

export function pinText({ pinnedBy, isFromCompose }: StatefulSlotView, { pin, kind }: SlotVolumeView): string {
  if (kind === "anonymous" && pin === "none") return "not pinned: lost at a restart";
  const reason = pinnedBy.join() === "default" && defaultReasons[kind];
  const origins = pinnedBy.map((origin) => (origin === "label" && isFromCompose ? "skein deploy" : origin));
  const by = `by ${origins.join(" and ")}${reason ? ` (${reason})` : ""}`;
  const texts = {
    none: "not pinned",
    pinned: by,
    pending: `${by}, once started`,
    held: "held for a restore",
    displaced: `${by}, data not on the node`,
  };
  return texts[pin];
}

/** Empty unless the volume holds a database. */
export function databaseText({ database }: SlotVolumeView): string {
  if (!database) return "";
  const { server, knownFrom } = database;
  return { node: server, image: `${server}, by its image`, label: "by label" }[knownFrom];
}

export const sourceText = ({ source, kind }: SlotVolumeView): string =>
  kind === "local" || kind === "bind" ? source : `${source.replace(/^([\da-f]{12})[\da-f]{52}$/, "$1")} (${kind})`;

export const otherCopyText = ({ node, superseded }: SlotVolumeView["otherCopies"][number]): string =>
  superseded ? `${node} has a superseded copy` : `${node} has another copy, which may differ`;

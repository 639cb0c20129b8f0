/** Updates a loaded nftables table to the desired one, in place where possible. */
import { diffNftTables, withoutAddresses } from "../plan/nft-diff.ts";
import { confinedTo, type PlannedTable, replaceScript, type TableStep, tableId } from "../plan/nft-table.ts";
import type { RepairStep } from "./diff.ts";
import { BIG_TABLE, fingerprint } from "./nft-verify.ts";
import type { OpenNamespace } from "./namespaces.ts";

type Holder = Pick<OpenNamespace, "key" | "loaded" | "nft">;

export function loadTable(open: Holder, { table, had }: Extract<RepairStep, { do: "load table" }>): void {
  const id = tableId(table);
  const loaded = open.loaded.get(id)?.table;
  // An externally modified table cannot serve as the base of a diff.
  const step = loaded?.body === had ? loaded && diffNftTables(loaded, table) : undefined;
  const ways = step === undefined ? [] : open.key === "host" ? confined(step, table) : [step];
  const changed = ways.some((way) => tryApply(open, way));
  if (!changed && !fillsNew(open, table)) replaceTable(open, table);
  // Fingerprint the host's tables immediately. Large tables and other namespaces wait for the next resync.
  const worth = open.key === "host" && table.body.length <= (changed ? SMALL_TABLE : BIG_TABLE);
  const listed = worth ? fingerprint(open.nft.list(`table ${id}`), table) : undefined;
  // An update in place does not undo what another program may have done to the table.
  const suspect = open.key === "host" && changed && !worth && open.loaded.get(id)?.suspect === true;
  open.loaded.set(id, { table, fingerprint: listed, looks: 0, suspect });
}

/** The body length up to which listing a table costs no more than changing it. */
const SMALL_TABLE = 5_000;

const isThere = ({ nft }: Holder, table: PlannedTable): boolean =>
  nft.tables().some((listed) => tableId(listed) === tableId(table));

/**
 * Creates a table with empty address sets, and then adds its many addresses over netlink. Returns whether it did. This
 * is not used for a table that already carries traffic.
 */
function fillsNew(open: Holder, table: PlannedTable): boolean {
  const hasMany = table.body.length > SMALL_TABLE && table.parts.some((part) => part.isOfAddresses);
  if (!hasMany || table.supersedes || isThere(open, table)) return false;
  const empty = withoutAddresses(table);
  const step = diffNftTables(empty, table);
  return step !== undefined && tryApply(open, replaceScript(empty)) && tryApply(open, step);
}

/**
 * Replaces a whole table. A packet can miss both the old and the new table during a replacement (`plan/nft-diff.ts`).
 * On the host that could be any traffic, and on an overlay a refused connection, so a temporary copy of the new table
 * covers the gap. After a crash the copy is unplanned and gets deleted.
 */
function replaceTable(open: Holder, table: PlannedTable): void {
  const { key, nft } = open;
  const isCovered = !key.startsWith("sandbox/") && isThere(open, table);
  const meanwhile = { ...table, name: `${table.name}-meanwhile` };
  if (isCovered) nft.run(replaceScript(meanwhile));
  nft.run(replaceScript(table));
  if (isCovered) nft.run(`delete table ${tableId(meanwhile)}`);
}

/**
 * Returns variants of a step, to be tried in order, that keep libnftables from reading other programs' tables on the
 * host.
 */
function confined(step: TableStep, table: PlannedTable): TableStep[] {
  const chain = table.parts.find(({ kind, head }) => kind === "chain" && head.length > 0);
  const hasElements = typeof step === "string" && /^\w+ element /m.test(step);
  return hasElements && chain ? confinedTo(tableId(table), chain.name).map((end) => step + end) : [step];
}

/** Returns false if the kernel rejects the step. The caller then loads the whole table instead of retrying. */
function tryApply({ nft }: Holder, step: TableStep): boolean {
  try {
    if (typeof step === "string") nft.run(step);
    else nft.change(step);
    return true;
  } catch {
    return false;
  }
}

/** nftables brought from what is loaded to what should be. */
import { diffNftTables, withoutAddresses } from "../plan/nft-diff.ts";
import { confinedTo, type PlannedTable, replaceScript, type TableStep, tableId } from "../plan/nft-table.ts";
import type { RepairStep } from "./diff.ts";
import { BIG_TABLE, fingerprint } from "./nft-verify.ts";
import type { OpenNamespace } from "./namespaces.ts";

type Holder = Pick<OpenNamespace, "key" | "loaded" | "nft">;

export function loadTable(open: Holder, { table, had }: Extract<RepairStep, { do: "load table" }>): void {
  const id = tableId(table);
  const loaded = open.loaded.get(id)?.table;
  // One that others altered has lost its claim to be what it was loaded with.
  const step = loaded?.body === had ? loaded && diffNftTables(loaded, table) : undefined;
  const ways = step === undefined ? [] : open.key === "host" ? confined(step, table) : [step];
  const changed = ways.some((way) => takes(open, way));
  if (!changed && !fillsNew(open, table)) replaceTable(open, table);
  // The host's filters are worth a listing at once; elsewhere, and of large ones, a pass takes the first look.
  const worth = open.key === "host" && table.body.length <= (changed ? SMALL_TABLE : BIG_TABLE);
  const listed = worth ? fingerprint(open.nft.list(`table ${id}`)) : undefined;
  open.loaded.set(id, { table, fingerprint: listed, looks: 0, suspect: false });
}

/** Characters of a body up to which listing it costs no more than a change of it. */
const SMALL_TABLE = 5_000;

const isThere = ({ nft }: Holder, table: PlannedTable): boolean =>
  nft.tables().some((one) => tableId(one) === tableId(table));

/** A table with many addresses comes without them, and the kernel is told them directly. Not one that packets rely on already. */
function fillsNew(open: Holder, table: PlannedTable): boolean {
  const hasMany = table.body.length > SMALL_TABLE && table.parts.some((part) => part.isOfAddresses);
  if (!hasMany || table.supersedes || isThere(open, table)) return false;
  const empty = withoutAddresses(table);
  const step = diffNftTables(empty, table);
  return step !== undefined && takes(open, replaceScript(empty)) && takes(open, step);
}

/**
 * A packet that meets neither the old table nor the new one (`plan/nft-diff.ts`) would on the host be anybody's: there a second new
 * one stands beside them meanwhile. Should this end in between, it is a table that nobody wants, and goes.
 */
function replaceTable(open: Holder, table: PlannedTable): void {
  const { key, nft } = open;
  const isCovered = key === "host" && isThere(open, table);
  const meanwhile = { ...table, name: `${table.name}-meanwhile` };
  if (isCovered) nft.run(replaceScript(meanwhile));
  nft.run(replaceScript(table));
  if (isCovered) nft.run(`delete table ${tableId(meanwhile)}`);
}

/** Others have their tables on the host. */
function confined(step: TableStep, table: PlannedTable): TableStep[] {
  const chain = table.parts.find(({ kind, head }) => kind === "chain" && head.length > 0);
  const hasElements = typeof step === "string" && /^\w+ element /m.test(step);
  return hasElements && chain ? confinedTo(tableId(table), chain.name).map((end) => step + end) : [step];
}

/** False when the kernel does not take it: the whole table is right wherever a step is not, and is not tried again and again. */
function takes({ nft }: Holder, step: TableStep): boolean {
  try {
    if (typeof step === "string") nft.run(step);
    else nft.change(step);
    return true;
  } catch {
    return false;
  }
}

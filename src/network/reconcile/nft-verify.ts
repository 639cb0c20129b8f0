/**
 * Verifies that loaded tables are unmodified. The kernel reports that nftables changed but not which table, so each one
 * is listed. Large tables are listed only during resyncs, on the thread pool, after an external change or once in
 * several passes. Listing the table for a thousand services takes half a second, which must not happen every time
 * another program updates its own set.
 *
 * If another program changes nftables before a table's first listing, there is nothing to compare that listing with.
 * The table then counts as unmodified if each of its chains and sets has the planned size.
 */
import { createHash } from "node:crypto";
import type { Nft } from "../../kernel/types.ts";
import type { PlannedTable, TablePart } from "../plan/nft-table.ts";
import type { LoadedTable } from "./nft-checkpoint.ts";

/** The body length from which a table counts as large. */
export const BIG_TABLE = 50_000;
/**
 * The number of resyncs between listings of a large table. A table that just changed is skipped, because further
 * changes would restart the listing.
 */
const BIG_TABLE_PASSES = 20;

interface Held<K extends keyof Nft> {
  readonly loaded: Map<string, LoadedTable>;
  readonly nft: Pick<Nft, K>;
}

/**
 * Returns the text that a table was loaded from, or undefined if the table was modified. Large tables are left to
 * `verifyLargeTables`. A table that was intact at the same `KernelWatch.stamp` is not listed again.
 */
export function intact({ loaded, nft }: Held<"list" | "rules">, id: string, stamp: number): string | undefined {
  const table = loaded.get(id);
  if (!table || table.wholeAt === stamp) return wholeBody(table);
  const isUnproven = lacksBaseline(table);
  if (isUnproven && !hasPlannedRules(nft, table.table)) return undefined;
  if (table.table.body.length <= BIG_TABLE) {
    const listing = nft.list(`table ${id}`);
    if (isUnproven && !hasPlannedElements(table.table, setSizesOfJson(listing))) return undefined;
    if (!isAsLoaded(table, fingerprint(listing, table.table))) return undefined;
  }
  table.wholeAt = stamp;
  return wholeBody(table);
}

function wholeBody(table: LoadedTable | undefined): string | undefined {
  if (table && table.table.body.length <= BIG_TABLE) table.suspect = false;
  return table?.table.body;
}

/** Verifies the large tables that are due. A modified table is forgotten, which causes a reload. */
export async function verifyLargeTables({ loaded, nft }: Held<"textAsync" | "rules">): Promise<void> {
  for (const [id, table] of [...loaded]) {
    if (table.table.body.length <= BIG_TABLE || !(table.looks++ % BIG_TABLE_PASSES === 1 || table.suspect)) continue;
    const wasUnproven = lacksBaseline(table);
    // A change during the listing sets the flag again. Without a fingerprint it stays, for the table's next version.
    table.suspect = wasUnproven;
    const text = (await nft.textAsync(`table ${id}`)) ?? "";
    // The table may have been reloaded or updated in the meantime.
    if (loaded.get(id) !== table) continue;
    const hasPlannedSizes = () =>
      hasPlannedRules(nft, table.table) && hasPlannedElements(table.table, setSizesOfText(text));
    const isUnproven = lacksBaseline(table);
    if (wasUnproven) table.suspect = false;
    // This listing stands for the first one that is due.
    table.looks = Math.max(table.looks, 2);
    if ((isUnproven && !hasPlannedSizes()) || !isAsLoaded(table, digest(withoutVolatile(text)))) loaded.delete(id);
  }
}

const lacksBaseline = ({ suspect, fingerprint }: LoadedTable): boolean => suspect && fingerprint === undefined;

const isDynamic = ({ head }: TablePart): boolean => head.some((line) => /^flags .*(?:dynamic|timeout)/.test(line));

function hasPlannedRules(nft: Pick<Nft, "rules">, table: PlannedTable): boolean {
  const rules = Map.groupBy(nft.rules(table), ({ chain }) => chain);
  const planned = table.parts.filter(({ kind, members }) => kind === "chain" && members.length > 0);
  return (
    rules.size === planned.length && planned.every(({ name, members }) => rules.get(name)?.length === members.length)
  );
}

const hasPlannedElements = ({ parts }: PlannedTable, sizes: ReadonlyMap<string, number>): boolean =>
  parts
    .filter((part) => (part.kind === "set" || part.kind === "map") && !isDynamic(part))
    .every(({ name, members }) => sizes.get(name) === members.length);

function setSizesOfJson(listing: readonly unknown[] = []): Map<string, number> {
  const items = listing as readonly Partial<Record<"set" | "map", { name: string; elem?: unknown[] }>>[];
  return new Map(items.flatMap(({ set, map }) => set ?? map ?? []).map(({ name, elem = [] }) => [name, elem.length]));
}

const setSizesOfText = (listing: string): Map<string, number> =>
  new Map(
    listing
      .matchAll(/^\t(?:set|map) (\S+) ([\s\S]*?)^\t\}$/gm)
      .map(([, name = "", body = ""]) => [name, /^\t\telements = ([^}]*)/m.exec(body)?.[1]?.split(",").length ?? 0]),
  );

function isAsLoaded(table: LoadedTable, now: string): boolean {
  table.fingerprint ??= now;
  return table.fingerprint === now;
}

const digest = (text: string): string => createHash("sha256").update(text).digest("base64");

/** Strips the elements of dynamic sets from a text listing. */
const withoutVolatile = (text: string): string =>
  text.replace(/^\t(?:set|map) [\s\S]*?^\t\}$/gm, (set) =>
    /^\t\tflags .*(?:dynamic|timeout)/m.test(set) ? set.replace(/^\t\telements = [\s\S]*?\}$/m, "") : set,
  );

/** Returns a digest of a listing without its volatile parts: handles, counters and elements of dynamic sets. */
export function fingerprint(listing: unknown, { parts }: PlannedTable): string {
  // The plan says which sets are dynamic, because nft 1.0.6 omits that flag from its JSON.
  const dynamic = parts.filter(isDynamic);
  const text = JSON.stringify(listing, function (key, value) {
    if (key === "handle" || key === "packets" || key === "bytes" || key === "expires") return undefined;
    if (key === "elem" && dynamic.some(({ name }) => name === this.name)) return undefined;
    return value;
  });
  return digest(text ?? "");
}

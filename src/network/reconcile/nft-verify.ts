/**
 * Whether a table of ours is still what it was loaded as. The kernel tells that nftables were touched, not which table, so
 * each is listed. A large one is listed by passes only, on a pool thread, after somebody touched nftables, or else in so many
 * passes once: listing what a thousand services need takes half a second, and a program that adds to a set of its own every
 * second must not make us list it every second.
 */
import { createHash } from "node:crypto";
import type { Nft } from "../../kernel/types.ts";
import type { LoadedTable } from "./nft-checkpoint.ts";

/** Characters of a body from which on a table is large. */
export const BIG_TABLE = 50_000;
/** The first is not at one that has just changed: it may go on changing, which makes a listing begin anew. */
const LOOKS_AT_BIG = 20;

interface Held<K extends keyof Nft> {
  readonly loaded: Map<string, LoadedTable>;
  readonly nft: Pick<Nft, K>;
}

/**
 * The body that the table was loaded with, if its content is still what that gave. A large one counts as last looked into.
 * What was whole at the same `stamp` is not listed again.
 */
export function intact({ loaded, nft }: Held<"list">, id: string, stamp: number): string | undefined {
  const table = loaded.get(id);
  if (!table || table.table.body.length > BIG_TABLE) return table?.table.body;
  table.suspect = false;
  if (table.wholeAt !== stamp && !isAsLoaded(table, fingerprint(nft.list(`table ${id}`)))) return undefined;
  table.wholeAt = stamp;
  return table.table.body;
}

/** Looks into the large ones that are due. One that others altered is known no more, and will be loaded again. */
export async function verifyLargeTables({ loaded, nft }: Held<"textAsync">): Promise<void> {
  for (const [id, table] of [...loaded]) {
    if (table.table.body.length <= BIG_TABLE || !(table.looks++ % LOOKS_AT_BIG === 1 || table.suspect)) continue;
    table.suspect = false;
    const now = digest(withoutChanging((await nft.textAsync(`table ${id}`)) ?? ""));
    // It may have been loaded anew meanwhile.
    if (!isAsLoaded(table, now) && loaded.get(id) === table) loaded.delete(id);
  }
}

function isAsLoaded(table: LoadedTable, now: string): boolean {
  table.fingerprint ??= now;
  return table.fingerprint === now;
}

const digest = (text: string): string => createHash("sha256").update(text).digest("base64");

/** nft's text without the elements of sets that the kernel fills. */
const withoutChanging = (text: string): string =>
  text.replace(/^\t(?:set|map) [\s\S]*?^\t\}$/gm, (set) =>
    /^\t\tflags .*(?:dynamic|timeout)/m.test(set) ? set.replace(/^\t\telements = [\s\S]*?\}$/m, "") : set,
  );

/** A digest of a listing without what changes by itself: handles, counters, elements of dynamic sets. */
export function fingerprint(listing: unknown): string {
  const text = JSON.stringify(listing, function (key, value) {
    if (key === "handle" || key === "packets" || key === "bytes" || key === "expires") return undefined;
    if (key === "elem" && isDynamic(this)) return undefined;
    return value;
  });
  return digest(text ?? "");
}

function isDynamic(holder: unknown): boolean {
  if (typeof holder !== "object" || holder === null || !("flags" in holder)) return false;
  const { flags } = holder;
  return Array.isArray(flags) && (flags.includes("dynamic") || flags.includes("timeout"));
}

/**
 * Tells the next daemon which tables of nftables are loaded. To load one again takes the kernel some 10 ms for each of its hooks,
 * a host of a swarm has hundreds, and a packet that comes right then can miss them. What is told counts as long as nobody has
 * changed nftables in that namespace since; it is in a file that is gone with the next boot, as the namespaces are.
 */
import { createHash } from "node:crypto";
import { fstatSync, statSync } from "node:fs";
import * as z from "zod";
import { readFileIfAny, writeFileAtomicNoSync } from "../../base/storage/file.ts";
import { memoize } from "../../base/collections/memo.ts";
import type { NetNs } from "../../kernel/types.ts";
import { type PlannedTable, type TablePart, tableId } from "../plan/nft-table.ts";

/** What was loaded into nftables here, to tell later whether it is still so. */
export interface LoadedTable {
  readonly table: PlannedTable;
  /** Of the kernel's listing right after loading; taken at the first deep pass. */
  fingerprint: string | undefined;
  /** How often a pass has come by. */
  looks: number;
  /** Somebody touched nftables since it was listed. */
  suspect: boolean;
  /** `KernelWatch.stamp` at which a listing last found it whole. */
  wholeAt?: number;
}

/** An open namespace. */
interface Holder {
  readonly key: string;
  readonly ns: NetNs | undefined;
  readonly generation: number;
  readonly loaded: Map<string, LoadedTable>;
  readonly told: CheckpointedTables | undefined;
}

const told = z.object({
  /** Of the namespace. */
  inode: z.number(),
  generation: z.number(),
  /** `digest`: of what was loaded; `fingerprint`: of how the kernel lists that. */
  tables: z.record(z.string(), z.object({ digest: z.string(), fingerprint: z.string().optional() })),
});
type Told = z.infer<typeof told>;
export type CheckpointedTables = Told["tables"];
const note = z.record(z.string(), told);

/** Of what the table is: sets may come in another order when networks and sandboxes are read back. */
const digestOf = memoize((table: PlannedTable): string =>
  createHash("sha256").update(table.parts.map(lineOf).sort().join("\n")).digest("base64"),
);

const lineOf = memoize(({ kind, name, head, members, isUnordered }: TablePart): string =>
  JSON.stringify([kind, name, head, kind === "chain" && !isUnordered ? members : members.toSorted()]),
);

const inodeOf = ({ ns }: Holder): number => (ns ? fstatSync(ns.fd) : statSync("/proc/self/ns/net")).ino;

export class NftCheckpoint {
  readonly #path: string;
  /** Of the daemon before this one, by namespace. */
  readonly #before: Map<string, Told>;

  constructor(path: string) {
    this.#path = path;
    this.#before = new Map(Object.entries(read(path)));
  }

  /** What is loaded in a namespace that has just been opened. */
  of(open: Holder): CheckpointedTables | undefined {
    const before = this.#before.get(open.key);
    this.#before.delete(open.key);
    return before?.generation === open.generation && before.inode === inodeOf(open) ? before.tables : undefined;
  }

  write(all: Iterable<Holder>): void {
    const now: Record<string, Told> = {};
    for (const open of all) {
      const known = [...open.loaded.values()].filter(({ suspect }) => !suspect);
      if (known.length === 0) continue;
      const tables = known.map(({ table, fingerprint }) => [tableId(table), { digest: digestOf(table), fingerprint }]);
      now[open.key] = { inode: inodeOf(open), generation: open.generation, tables: Object.fromEntries(tables) };
    }
    writeFileAtomicNoSync(this.#path, JSON.stringify(now));
  }
}

/** Takes for loaded what is as planned. */
export function recall({ loaded, told }: Holder, wanted: readonly PlannedTable[]): void {
  for (const table of told ? wanted : []) {
    const id = tableId(table);
    const { digest, fingerprint } = told?.[id] ?? {};
    if (digest === digestOf(table)) loaded.set(id, { table, fingerprint, looks: 0, suspect: false });
  }
}

function read(path: string): Readonly<Record<string, Told>> {
  try {
    return note.parse(JSON.parse(readFileIfAny(path) ?? "{}"));
  } catch {
    // It only spares work.
    return {};
  }
}

/**
 * How full the kernel's connection tables are. Each namespace counts its own; the limit, `nf_conntrack_max`, is the
 * machine's. In a full table the kernel makes room by dropping connections that nobody has answered yet, so that a flood
 * of them mostly displaces itself; where it finds none, new connections are lost without a word. So it is said here: in the
 * log when a table fills up and when it is over, and for as long as it lasts by `docker info`, with what was lost meanwhile.
 */
import type { Clock } from "../../base/time/clock.ts";
import type { Logger } from "../../base/log.ts";
import { openConntrack } from "../../kernel/netfilter/conntrack.ts";
import { KernelError } from "../../kernel/error.ts";
import { readSysctl } from "../../kernel/sysctl.ts";
import type { NetNs, ConntrackDrops } from "../../kernel/types.ts";
import type { Core } from "../core.ts";
import { sandboxKey } from "../state.ts";

/** How often the tables are looked at. */
const LOOK_MS = 5_000;
/** Parts of the limit from which a table counts as full, and below which it does not any more. */
const FULL = 0.9;
const RELIEVED = 0.75;

export interface ConntrackFill {
  /** Whose it is, in words: "this host", "the routing mesh", "container 0123456789ab". */
  readonly owner: string;
  readonly count: number;
  readonly max: number;
}

export interface ConntrackTable extends ConntrackFill {
  /** What it could not keep until now. */
  readonly losses: () => ConntrackDrops;
}

/** A table that is full, with what it could not keep since it became so. */
export type FullConntrackTable = ConntrackFill & ConntrackDrops;

/** The tables of this host and of its sandboxes; none where the kernel tracks nothing. */
export function tablesOf({ namespaces, sandboxes }: Pick<Core, "namespaces" | "sandboxes">): ConntrackTable[] {
  const read = (name: "count" | "max", ns = namespaces.host.ns) =>
    Number(readSysctl(`net.netfilter.nf_conntrack_${name}`, ns));
  try {
    const max = read("max");
    const host = namespaces.host.ns;
    const found = [{ owner: "this host", count: read("count"), max, losses: () => lossesIn(host) }];
    for (const { id, kind } of sandboxes.values()) {
      const ns = namespaces.find(sandboxKey(id))?.ns;
      if (!ns || kind === "lb") continue;
      const owner = kind === "ingress" ? "the routing mesh" : `container ${id.slice(0, 12)}`;
      found.push({ owner, count: read("count", ns), max, losses: () => lossesIn(ns) });
    }
    return found;
  } catch (error) {
    if (error instanceof KernelError && error.code === "ENOENT") return [];
    throw error;
  }
}

function lossesIn(ns: NetNs | undefined): ConntrackDrops {
  using conntrack = openConntrack(ns);
  return conntrack.losses();
}

export class ConntrackUsage implements Disposable {
  readonly #log: Logger;
  readonly #read: () => readonly ConntrackTable[];
  readonly #full = new Map<string, { readonly before: ConntrackDrops; now: FullConntrackTable }>();
  readonly #cancel: () => void;
  #seen: readonly ConntrackTable[] = [];

  /** `read` gives all tables as they are now. */
  constructor(options: { clock: Clock; log: Logger; read: () => readonly ConntrackTable[] }) {
    this.#log = options.log;
    this.#read = options.read;
    this.#cancel = options.clock.every(LOOK_MS, () => this.look());
  }

  look(): void {
    const tables = this.#read();
    this.#seen = tables;
    const seen = new Set(tables.map(({ owner }) => owner));
    for (const owner of this.#full.keys()) if (!seen.has(owner)) this.#full.delete(owner);
    for (const table of tables) {
      const { owner, count, max } = table;
      const known = this.#full.get(owner);
      if (!known && count < max * FULL) continue;
      const losses = table.losses();
      const before = known?.before ?? losses;
      const refused = losses.refused - before.refused;
      const displaced = losses.displaced - before.displaced;
      if (known && count < max * RELIEVED) {
        this.#full.delete(owner);
        this.#log.info("conntrack table is no longer full", { owner, count, max, refused, displaced });
        continue;
      }
      this.#full.set(owner, { before, now: { owner, count, max, refused, displaced } });
      if (!known) this.#log.warn("conntrack table is full; new connections may be dropped", { owner, count, max });
      else if (refused > 0 && known.now.refused === 0) {
        this.#log.warn("conntrack table is full; new connections are being dropped", { owner, count, max, refused });
      }
    }
  }

  /** All of them, as they were at the last look. */
  seen(): readonly ConntrackFill[] {
    return this.#seen;
  }

  /** Those that are full. */
  full(): FullConntrackTable[] {
    return [...this.#full.values()].map(({ now }) => now);
  }

  [Symbol.dispose](): void {
    this.#cancel();
  }
}

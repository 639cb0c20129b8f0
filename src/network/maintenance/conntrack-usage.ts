/**
 * Monitors conntrack table usage. Each namespace has its own count, and the limit `nf_conntrack_max` is machine-wide.
 * When a table is full, the kernel evicts unreplied connections (early drop), so a flood mostly displaces itself. If it
 * finds none, it drops new connections. This module logs when a table fills up and when it recovers, and `docker info`
 * warns in between, with the number of drops.
 */
import type { Clock } from "../../base/time/clock.ts";
import type { Logger } from "../../base/log.ts";
import { openConntrack } from "../../kernel/netfilter/conntrack.ts";
import { readSysctl } from "../../kernel/sysctl.ts";
import type { NetNs, ConntrackDrops } from "../../kernel/types.ts";
import type { Core } from "../core.ts";
import type { OpenNamespace } from "../reconcile/namespaces.ts";
import { overlayKey, sandboxKey } from "../state.ts";

const POLL_INTERVAL_MS = 5_000;
/** Hysteresis: the fractions of the limit at which a table becomes full and stops being full. */
const FULL = 0.9;
const RELIEVED = 0.75;

export interface ConntrackFill {
  /** A description of the namespace: "this host", "the routing mesh", "container 0123456789ab". */
  readonly owner: string;
  readonly count: number;
  readonly max: number;
}

export interface ConntrackTable extends ConntrackFill {
  /** Reads the cumulative drop counters. */
  readonly losses: () => ConntrackDrops;
}

/** A full table, with its drops since it became full. */
export type FullConntrackTable = ConntrackFill & ConntrackDrops;

/** Returns the conntrack tables of the host and its sandboxes; empty if the kernel has no conntrack. */
export function tablesOf({
  namespaces,
  networks,
  sandboxes,
}: Pick<Core, "namespaces" | "networks" | "sandboxes">): ConntrackTable[] {
  if (namespaces.host.connections.tracked() === undefined) return [];
  const max = Number(readSysctl("net.netfilter.nf_conntrack_max"));
  const tableOf = (owner: string, { connections, ns }: OpenNamespace): ConntrackTable => ({
    owner,
    count: connections.tracked() ?? 0,
    max,
    losses: () => lossesIn(ns),
  });
  const found = [tableOf("this host", namespaces.host)];
  for (const { id, kind } of sandboxes.values()) {
    const open = namespaces.find(sandboxKey(id));
    if (open && kind !== "lb")
      found.push(tableOf(kind === "ingress" ? "the routing mesh" : `container ${id.slice(0, 12)}`, open));
  }
  for (const { spec } of networks.others()) {
    // An overlay's bridge tracks connections only while it has tables, as for network policy.
    const open = namespaces.find(overlayKey(spec.id));
    if (open?.loaded.size) found.push(tableOf(`network ${spec.name}`, open));
  }
  return found;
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

  /** `read` returns the current state of all tables. */
  constructor(options: { clock: Clock; log: Logger; read: () => readonly ConntrackTable[] }) {
    this.#log = options.log;
    this.#read = options.read;
    this.#cancel = options.clock.every(POLL_INTERVAL_MS, () => this.look());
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

  /** Returns all tables as of the last poll. */
  seen(): readonly ConntrackFill[] {
    return this.#seen;
  }

  full(): FullConntrackTable[] {
    return [...this.#full.values()].map(({ now }) => now);
  }

  [Symbol.dispose](): void {
    this.#cancel();
  }
}

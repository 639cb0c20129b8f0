/**
 * Expires stale gossip records (`tables.ts`). A node that gossip declared dead, or that returned under another name, is
 * probably only restarting its daemon while its containers keep running. Its records stay until the host has synced
 * without them, leaves or fails to return. While the host's kernel responds to probes, its tasks keep their connections.
 */
import type { Clock } from "../../base/time/clock.ts";
import type { Gossip, NodeEvent, TableEvent } from "../../gossip/types.ts";
import type { HostProbes, HostStatus } from "./host-probes.ts";
import type { EntryNodes } from "./ingress-nodes.ts";
import type { Changed, NetworkTables } from "./tables.ts";

/** How often stale records are checked while there are any. */
const CHECK_INTERVAL_MS = 200;
/**
 * The lifetime of a stale record, by the state of its host: not synced yet (`syncing`, `joining`); not visible while
 * other hosts are (`absent`); this host sees no others (`alone`); declared dead by gossip (`lost`).
 */
const timeoutMs = { syncing: 30_000, joining: 5_000, absent: 5_000, alone: 60_000, lost: 600_000 };
/** After a day the managers mark the tasks of a node that is down as orphaned, and release their addresses. */
const ORPHANED_MS = 24 * 3_600_000;
type HostState = keyof typeof timeoutMs;
type HostStates = Map<string, { readonly as: HostState; readonly since: number }>;

export interface StaleRecordsOptions {
  readonly clock: Clock;
  readonly gossip: () => Pick<Gossip, "peers" | "synced"> | undefined;
  readonly tables: ReadonlyMap<string, NetworkTables>;
  readonly entryNodes: EntryNodes;
  readonly probes: Pick<HostProbes, "status" | "retain">;
  /** Whether a dead node's records stay in use for the moment. */
  readonly isBusy?: (owner: string) => boolean;
  /** Called when a record was withheld from DNS and the load balancers, or dropped. */
  readonly changed: (networkId: string, key: string, changed: Changed | undefined) => void;
  /** Called when a node is no longer a mesh entry. */
  readonly closed: () => void;
}

export class StaleRecords {
  readonly #options: StaleRecordsOptions;
  /**
   * Nodes that gossip declared dead. They leave DNS and the load balancers, but the routes to their containers stay
   * while the host responds, so that existing connections continue. Addresses have a cooldown before reuse.
   */
  readonly #lost = new Set<string>();
  /**
   * When each dead node's host was last found to be down. This outlasts the node's records, because the connections to
   * its tasks are closed after the records were dropped.
   */
  readonly #downAt = new Map<string, number>();
  /** Old names of nodes that rejoined under a new one. Their records are stale, not deleted. */
  readonly #replaced = new Set<string>();
  /**
   * Each host's current state and its start time, by network and address. A host that returns after a minute gets the
   * full time to rejoin its networks.
   */
  #hostStates: HostStates = new Map();
  #cancel: (() => void) | undefined;

  constructor(options: StaleRecordsOptions) {
    this.#options = options;
  }

  /** Call when gossip starts. Timeouts of cached records start now, because no host could confirm them earlier. */
  begin(): void {
    const { clock, tables } = this.#options;
    for (const network of tables.values()) {
      for (const { table, key, owner } of network.staleRecords()) network.markStale(table, key, owner, clock.steady());
    }
    this.#judgeSoon();
  }

  /** Handles a node event. The database deletes a failed node's entries itself, one event each. */
  node({ kind, name, address }: NodeEvent): void {
    if (kind === "join") {
      this.#replaced.delete(name);
      this.#downAt.delete(name);
    }
    if (kind === "left") this.#dropHost(name, address);
    if (kind !== "failed" && kind !== "replaced") return;
    (kind === "failed" ? this.#lost : this.#replaced).add(name);
    this.#judgeSoon();
  }

  /** Whether a delete event results from the loss of its node rather than from the owner's request. */
  covers({ kind, owner }: TableEvent): boolean {
    return kind === "delete" && (this.#replaced.has(owner) || this.#lost.has(owner));
  }

  isLost(owner: string): boolean {
    return this.#lost.has(owner) || this.#downAt.has(owner);
  }

  /** Keeps a record whose delete event `covers` accepted. */
  keep({ networkId, table, key, owner }: TableEvent): void {
    const { clock, tables, changed } = this.#options;
    const network = tables.get(networkId);
    network?.markStale(table, key, owner, clock.steady());
    if (this.#isWithheld(owner)) changed(networkId, key, network?.withhold({ table, key, owner }));
    this.#judgeSoon();
  }

  /** Call when gossip stopped. */
  clear(): void {
    this.close();
    this.#lost.clear();
    this.#downAt.clear();
    this.#replaced.clear();
  }

  close(): void {
    this.#cancel?.();
    this.#cancel = undefined;
  }

  /** A host that leaves takes the records of its earlier daemons along: its kernel responds, but it will not sync. */
  #dropHost(name: string, address: string): void {
    const { tables, changed } = this.#options;
    this.#lost.delete(name);
    for (const [networkId, network] of tables) {
      for (const record of network.staleRecords()) {
        if (record.ownerAddress === address) changed(networkId, record.key, network.drop(record));
      }
    }
  }

  #isWithheld(owner: string): boolean {
    return this.#lost.has(owner) && !this.#options.isBusy?.(owner);
  }

  #judgeSoon(): void {
    this.#cancel ??= this.#options.clock.after(CHECK_INTERVAL_MS, () => {
      this.#cancel = undefined;
      this.#expire();
    });
  }

  /** Expires stale records whose hosts have synced without them or have not returned. */
  #expire(): void {
    const { clock, entryNodes, changed, closed, tables, probes } = this.#options;
    const gossip = this.#options.gossip();
    if (!gossip) return;
    const now = clock.steady();
    const there = gossip.peers();
    const alive = new Set(there.map((peer) => peer.address));
    const behind = new Set<string>();
    const sights: HostStates = new Map();
    const probed = new Set<string>();
    for (const [networkId, network] of tables) {
      const members = new Map(gossip.peers(networkId).map((peer) => [peer.address, peer.name]));
      for (const record of network.staleRecords()) {
        const host = members.get(record.ownerAddress);
        const hasSynced = host !== undefined && gossip.synced(host, networkId);
        const status = alive.has(record.ownerAddress) ? undefined : probes.status(record.ownerAddress);
        if (status === "down" && this.#lost.has(record.owner)) this.#downAt.set(record.owner, now);
        let as: HostState;
        if (host !== undefined) as = "syncing";
        else if (alive.has(record.ownerAddress)) as = "joining";
        else if (this.#lost.has(record.owner)) as = "lost";
        else as = members.size > 1 ? "absent" : "alone";
        const id = `${networkId} ${record.ownerAddress}`;
        const had = sights.get(id) ?? this.#hostStates.get(id);
        const sight = had?.as === as ? had : { as, since: had ? now : record.since };
        const age = now - Math.max(record.since, sight.since);
        // This daemon started while the other one was down, so gossip never reported the failure.
        if (status === "up" && age >= timeoutMs[as]) this.#lost.add(record.owner);
        if (status && this.#isWithheld(record.owner)) changed(networkId, record.key, network.withhold(record));
        if (!hasSynced && age < lifetimeMs(as, status)) {
          behind.add(record.owner);
          if (status) probed.add(record.ownerAddress);
          sights.set(id, sight);
        } else {
          changed(networkId, record.key, network.drop(record));
        }
      }
    }
    probes.retain(probed);
    this.#hostStates = sights;
    // A mesh entry is useless without its node, and expires with that node's records.
    const names = new Set(there.map((peer) => peer.name));
    for (const owner of entryNodes.byNode().keys()) {
      if (names.has(owner) || behind.has(owner)) continue;
      entryNodes.drop(owner);
      closed();
    }
    for (const nodes of [this.#replaced, this.#lost]) {
      for (const name of nodes) if (!behind.has(name)) nodes.delete(name);
    }
    for (const [name, at] of this.#downAt) if (now - at > timeoutMs.lost) this.#downAt.delete(name);
    if (behind.size > 0) this.#judgeSoon();
  }
}

/**
 * Returns how long a stale record is kept. `status` is the result of probing its host, and is undefined for a host that
 * takes part in gossip.
 *
 * The routes to a host's containers expire together with their names. Otherwise connections would work before names
 * resolve when a partition heals, and a cluster member such as Redis Sentinel could not look up the leader that its
 * peers announce.
 */
function lifetimeMs(as: HostState, status: HostStatus | undefined): number {
  if (status === "up") return ORPHANED_MS;
  return as === "lost" && status === "down" ? 0 : timeoutMs[as];
}

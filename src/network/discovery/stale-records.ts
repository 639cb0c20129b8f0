/**
 * How long records count that nobody stands behind (`tables.ts`): a node that gossip lost, or that came back under
 * another name, has probably only a daemon that is being restarted, and what runs over there runs on. Its records stay
 * until the host has told all it has without them, or does not come back. While the host's kernel responds to probes, its
 * tasks keep their connections.
 */
import type { Clock } from "../../base/time/clock.ts";
import type { Gossip, NodeEvent, TableEvent } from "../../gossip/types.ts";
import type { EntryNodes } from "./ingress-nodes.ts";
import type { HostProbes, HostStatus } from "./host-probes.ts";
import { PEER_TABLE } from "./records.ts";
import type { Changed, NetworkTables, StaleRecord } from "./tables.ts";

/** How often stale records are looked at while there are any. */
const JUDGE_MS = 200;
/**
 * How long a stale record counts at most: while its host has not told yet what it has; while its host is not to be
 * seen, though others of the network are; while this host seems to be alone; after gossip lost the host.
 */
const patienceMs = { syncing: 30_000, joining: 5_000, absent: 5_000, alone: 60_000, lost: 600_000 };
/** After a day the managers mark the tasks of a node that is down as orphaned, and release their addresses. */
const ORPHANED_MS = 24 * 3_600_000;
type Sight = keyof typeof patienceMs;
type Sights = Map<string, { readonly as: Sight; readonly since: number }>;

export interface StaleRecordsOptions {
  readonly clock: Clock;
  readonly gossip: () => Pick<Gossip, "peers" | "synced"> | undefined;
  readonly tables: ReadonlyMap<string, NetworkTables>;
  readonly entryNodes: EntryNodes;
  readonly probes: Pick<HostProbes, "status" | "retain">;
  /** A record was withheld or dropped. */
  readonly changed: (networkId: string, key: string, changed: Changed | undefined) => void;
  /** A node is no entry to the mesh any more. */
  readonly closed: () => void;
}

export class StaleRecords {
  readonly #options: StaleRecordsOptions;
  /**
   * Nodes that gossip lost. Names and balancers forget them, the way to their containers stays: most likely only the
   * daemon is away, and what talks to them over there goes on talking. Addresses rest before they are given again.
   */
  readonly #lost = new Set<string>();
  /** Names of nodes that came back under another: what they told is stale, not gone. */
  readonly #replaced = new Set<string>();
  /**
   * How hosts are seen now, and since when, by network and address: a host that comes back after a minute has as long to join
   * its networks as any other.
   */
  #sights: Sights = new Map();
  #cancel: (() => void) | undefined;

  constructor(options: StaleRecordsOptions) {
    this.#options = options;
  }

  /** Gossip runs from now on: what the last life heard is waited for from here, nobody could be heard before. */
  begin(): void {
    const { clock, tables } = this.#options;
    for (const network of tables.values()) {
      for (const { table, key, owner } of network.staleRecords()) network.markStale(table, key, owner, clock.steady());
    }
    this.#judgeSoon();
  }

  /** What becomes of a node. The database drops a failed node's entries itself, event by event. */
  node({ kind, name }: NodeEvent): void {
    if (kind === "join") this.#replaced.delete(name);
    if (kind !== "failed" && kind !== "replaced") return;
    (kind === "failed" ? this.#lost : this.#replaced).add(name);
    this.#judgeSoon();
  }

  /** Whether the end of an entry is no word of its owner's, but only that of its node. */
  covers({ kind, owner }: TableEvent): boolean {
    return kind === "delete" && (this.#replaced.has(owner) || this.#lost.has(owner));
  }

  isLost(owner: string): boolean {
    return this.#lost.has(owner);
  }

  /** Keeps a record whose end is covered. */
  keep({ networkId, table, key, owner }: TableEvent): void {
    const { clock, tables, changed } = this.#options;
    const network = tables.get(networkId);
    network?.markStale(table, key, owner, clock.steady());
    if (this.#lost.has(owner)) changed(networkId, key, network?.withhold({ table, key, owner }));
    this.#judgeSoon();
  }

  /** Gossip ended. */
  clear(): void {
    this.close();
    this.#lost.clear();
    this.#replaced.clear();
  }

  close(): void {
    this.#cancel?.();
    this.#cancel = undefined;
  }

  #judgeSoon(): void {
    this.#cancel ??= this.#options.clock.after(JUDGE_MS, () => {
      this.#cancel = undefined;
      this.#judge();
    });
  }

  /** Withdraws stale records whose hosts have told all they have without them, or do not come back. */
  #judge(): void {
    const { clock, entryNodes, changed, closed, tables, probes } = this.#options;
    const gossip = this.#options.gossip();
    if (!gossip) return;
    const now = clock.steady();
    const there = gossip.peers();
    const alive = new Set(there.map((peer) => peer.address));
    const behind = new Set<string>();
    const sights: Sights = new Map();
    const probed = new Set<string>();
    const down = new Set<string>();
    for (const [networkId, network] of tables) {
      const members = new Map(gossip.peers(networkId).map((peer) => [peer.address, peer.name]));
      for (const record of network.staleRecords()) {
        const host = members.get(record.ownerAddress);
        const told = host !== undefined && gossip.synced(host, networkId);
        const status = alive.has(record.ownerAddress) ? undefined : probes.status(record.ownerAddress);
        if (status) probed.add(record.ownerAddress);
        if (status === "down") down.add(record.owner);
        let as: Sight;
        if (host !== undefined) as = "syncing";
        else if (alive.has(record.ownerAddress)) as = "joining";
        else if (this.#lost.has(record.owner)) as = "lost";
        else as = members.size > 1 ? "absent" : "alone";
        const id = `${networkId} ${record.ownerAddress}`;
        const had = sights.get(id) ?? this.#sights.get(id);
        const sight = had?.as === as ? had : { as, since: had ? now : record.since };
        sights.set(id, sight);
        const age = now - Math.max(record.since, sight.since);
        // This daemon started while the other one was down, so gossip never reported the failure.
        if (status === "up" && age >= patienceMs[as]) this.#lost.add(record.owner);
        if (status && this.#lost.has(record.owner)) changed(networkId, record.key, network.withhold(record));
        if (!told && age < lifetimeMs(record, as, status)) behind.add(record.owner);
        else changed(networkId, record.key, network.drop(record));
      }
    }
    probes.retain(probed);
    this.#sights = sights;
    // An entry leads nowhere without its node, and belongs to the records that name it.
    const names = new Set(there.map((peer) => peer.name));
    for (const owner of entryNodes.byNode().keys()) {
      if (names.has(owner) || (behind.has(owner) && !(down.has(owner) && this.#lost.has(owner)))) continue;
      entryNodes.drop(owner);
      closed();
    }
    for (const nodes of [this.#replaced, this.#lost]) {
      for (const name of nodes) if (!behind.has(name)) nodes.delete(name);
    }
    if (behind.size > 0) this.#judgeSoon();
  }
}

/** `status`: undefined for a host that takes part in gossip. */
function lifetimeMs({ table }: StaleRecord, as: Sight, status: HostStatus | undefined): number {
  if (status === "up") return ORPHANED_MS;
  if (as !== "lost") return patienceMs[as];
  if (table === PEER_TABLE) return patienceMs.lost;
  return status === "down" ? 0 : patienceMs.lost;
}

/**
 * The decoded gossip tables of one network, updated by events and periodically resynced with the database. Records of a
 * suspected node are set aside: its DNS records and backends disappear, and return if it responds.
 *
 * A record is stale if it is unconfirmed but probably still true, because this daemon or its owner's restarted. It
 * stays valid until it is announced again or its host has synced without it. An endpoint record is withheld while its
 * owner's daemon is down: the task keeps its connections and gets no new ones.
 *
 * Unchanged records and lists keep their object identity. Derived data is memoized on it, so a change to one task among
 * thousands is cheap.
 */
import type { TableEntry, TableEvent } from "../../gossip/types.ts";
import type { RemotePeer } from "../plan/fdb.ts";
import {
  CLOSED_TABLE,
  decodeEndpoint,
  decodePeer,
  ENDPOINT_TABLE,
  type Participant,
  PEER_TABLE,
  STARTING_TABLE,
} from "./records.ts";

export type Changed = "peers" | "endpoints";

interface Owned<T> {
  readonly owner: string;
  readonly ownerAddress: string;
  readonly value: T;
  readonly bytes: Uint8Array;
  /** When the record became stale; undefined if its owner has confirmed it. */
  readonly staleSince: number | undefined;
}

/** A remote endpoint as announced, for inspection. */
export interface RemoteEndpointRecord {
  readonly endpointId: string;
  readonly owner: string;
  readonly ownerAddress: string;
  readonly peer: RemotePeer | undefined;
  readonly participant: Participant | undefined;
  readonly stale: boolean;
}

/** A stale record. */
export interface StaleRecord {
  readonly table: string;
  readonly key: string;
  readonly owner: string;
  readonly ownerAddress: string;
  readonly since: number;
}

/** A map that also provides its values as a list in insertion order. */
class Listed<T> {
  readonly #values = new Map<string, T>();
  #list: readonly T[] | undefined;

  /** Sets the value, or deletes it if undefined. Returns the previous value. */
  put(key: string, value: T | undefined): T | undefined {
    const former = this.#values.get(key);
    if (former === value) return former;
    this.#values.delete(key);
    if (value !== undefined) this.#values.set(key, value);
    this.#list = undefined;
    return former;
  }

  list(): readonly T[] {
    this.#list ??= [...this.#values.values()];
    return this.#list;
  }
}

export class NetworkTables {
  readonly #peers = new Map<string, Owned<RemotePeer>>();
  readonly #endpoints = new Map<string, Owned<Participant>>();
  readonly #closed = new Map<string, Owned<true>>();
  readonly #starting = new Map<string, Owned<Participant>>();
  readonly #byName: ReadonlyMap<string, Map<string, Owned<unknown>>> = new Map<string, Map<string, Owned<unknown>>>([
    [PEER_TABLE, this.#peers],
    [ENDPOINT_TABLE, this.#endpoints],
    [CLOSED_TABLE, this.#closed],
    [STARTING_TABLE, this.#starting],
  ]);
  /**
   * `#placed` holds the peer records, and `#reachable` the participants that have one. Both are keyed by endpoint ID.
   */
  readonly #placed = new Listed<RemotePeer>();
  readonly #reachable = new Listed<Participant>();
  /** The starting tasks that have a peer record, and no endpoint record yet. */
  readonly #stillStarting = new Listed<Participant>();
  readonly #withheld = new Set<string>();
  readonly #withoutService = new Set<string>();
  /** How many peers each host has. */
  readonly #hosts = new Map<string, number>();

  /**
   * Applies one event and returns which table changed, if any. This node's own entries are ignored, since they come
   * from local state.
   */
  apply(
    event: Pick<TableEvent, "kind" | "table" | "key" | "value" | "owner" | "ownerAddress" | "local">,
    staleSince?: number,
  ): Changed | undefined {
    if (event.local) return undefined;
    if (event.table === PEER_TABLE)
      return this.#take(this.#peers, event, () => decodePeer(event.key, event.value), "peers", staleSince);
    if (event.table === CLOSED_TABLE) return this.#take(this.#closed, event, () => true, "peers", staleSince);
    const participant = () =>
      decodeEndpoint(event.key, event.value, { address: event.ownerAddress, name: event.owner });
    if (event.table === ENDPOINT_TABLE) return this.#take(this.#endpoints, event, participant, "endpoints", staleSince);
    if (event.table !== STARTING_TABLE) return undefined;
    const starting = (): Participant | undefined => {
      const task = participant();
      return task && { ...task, starting: true };
    };
    return this.#take(this.#starting, event, starting, "endpoints", staleSince);
  }

  #take<T>(
    table: Map<string, Owned<T>>,
    event: Pick<TableEvent, "kind" | "key" | "owner" | "ownerAddress" | "value">,
    decode: () => T | undefined,
    changed: Changed,
    staleSince: number | undefined,
  ): Changed | undefined {
    const { key, owner, ownerAddress, value: bytes } = event;
    const had = table.get(key);
    // A late delete from the key's previous owner must not remove the current record.
    if (event.kind === "delete") return had?.owner === owner && this.#delete(table, key) ? changed : undefined;
    if (had?.owner === owner && had.ownerAddress === ownerAddress && Buffer.compare(had.bytes, bytes) === 0) {
      if (had.staleSince !== staleSince) table.set(key, { ...had, staleSince });
      return Object.is(table, this.#endpoints) && this.#withheld.delete(key) ? changed : undefined;
    }
    // Delete first, so that the latest claim to an address sorts last.
    this.#delete(table, key);
    const value = decode();
    if (value === undefined) return had && changed;
    table.set(key, { owner, ownerAddress, value, bytes, staleSince });
    this.#follow(key);
    return changed;
  }

  #delete(table: Map<string, unknown>, key: string): boolean {
    const was = table.delete(key);
    if (table === this.#endpoints) this.#withheld.delete(key);
    if (was) this.#follow(key);
    return was;
  }

  /** Updates the derived lists after a record of this endpoint was added or removed. */
  #follow(key: string): void {
    const peer = this.#peers.get(key)?.value;
    const former = this.#placed.put(key, peer);
    const participant = this.#endpoints.get(key)?.value;
    this.#reachable.put(key, peer && participant);
    this.#stillStarting.put(key, peer && !participant ? this.#starting.get(key)?.value : undefined);
    if (peer && !participant?.service) this.#withoutService.add(key);
    else this.#withoutService.delete(key);
    if (former === peer) return;
    if (former) this.#count(former.vtep, -1);
    if (peer) this.#count(peer.vtep, 1);
  }

  #count(host: string, more: number): void {
    const count = (this.#hosts.get(host) ?? 0) + more;
    if (count > 0) this.#hosts.set(host, count);
    else this.#hosts.delete(host);
  }

  /** Marks a record as stale after its owner or this node restarted. */
  markStale(name: string, key: string, owner: string, now: number): void {
    const table = this.#byName.get(name);
    const had = table?.get(key);
    if (had?.owner === owner) table?.set(key, { ...had, staleSince: now });
  }

  /** Takes an endpoint record out of DNS and the balancers until it is announced again. */
  withhold({ table, key, owner }: Pick<StaleRecord, "table" | "key" | "owner">): Changed | undefined {
    if (table !== ENDPOINT_TABLE || this.#endpoints.get(key)?.owner !== owner || this.#withheld.has(key))
      return undefined;
    this.#withheld.add(key);
    return "endpoints";
  }

  staleRecords(): StaleRecord[] {
    const found: StaleRecord[] = [];
    for (const [table, entries] of this.#byName) {
      for (const [key, { owner, ownerAddress, staleSince }] of entries) {
        if (staleSince !== undefined) found.push({ table, key, owner, ownerAddress, since: staleSince });
      }
    }
    return found;
  }

  /** Drops a stale record that was not confirmed, or a removed node's. */
  drop({ table, key }: Pick<StaleRecord, "table" | "key">): Changed | undefined {
    const entries = this.#byName.get(table);
    if (!entries || !this.#delete(entries, key)) return undefined;
    return table === PEER_TABLE || table === CLOSED_TABLE ? "peers" : "endpoints";
  }

  /** Syncs the tables with the database, except for stale records. Returns how many entries differed. */
  resync(entries: {
    peers: readonly TableEntry[];
    endpoints: readonly TableEntry[];
    closed?: readonly TableEntry[];
    starting?: readonly TableEntry[];
  }): number {
    let differences = 0;
    for (const [name, list, table] of [
      [PEER_TABLE, entries.peers, this.#peers],
      [ENDPOINT_TABLE, entries.endpoints, this.#endpoints],
      [CLOSED_TABLE, entries.closed ?? [], this.#closed],
      [STARTING_TABLE, entries.starting ?? [], this.#starting],
    ] as const) {
      const keys = new Set(list.filter((entry) => !entry.local).map((entry) => entry.key));
      for (const [key, { staleSince }] of table) {
        if (staleSince === undefined && !keys.has(key) && this.#delete(table, key)) differences++;
      }
      for (const entry of list) if (this.apply({ ...entry, kind: "create", table: name })) differences++;
    }
    return differences;
  }

  peers(): readonly RemotePeer[] {
    return this.#placed.list();
  }

  /** Returns the distinct data path addresses of the peers. */
  hosts(): readonly string[] {
    return [...this.#hosts.keys()];
  }

  /**
   * Returns the usable remote participants. Excludes withheld ones, those of suspended owners, and those without a peer
   * record yet: a DNS record or backend with an unreachable address is worse than none.
   */
  participants(suspended: ReadonlySet<string>): readonly Participant[] {
    const all = this.running();
    if (suspended.size + this.#withheld.size === 0) return all;
    return all.filter((participant) => !this.#isDoubtful(participant, suspended));
  }

  /** Returns the participants that have a peer record, but are withheld or belong to a suspended node. */
  doubtful(suspended: ReadonlySet<string>): readonly Participant[] {
    return suspended.size + this.#withheld.size === 0
      ? []
      : this.running().filter((participant) => this.#isDoubtful(participant, suspended));
  }

  #isDoubtful({ owner, endpointId }: Participant, suspended: ReadonlySet<string>): boolean {
    return suspended.has(owner) || this.#withheld.has(endpointId);
  }

  /** Participants of other nodes that may have connections, whether or not they get new ones. */
  running(): readonly Participant[] {
    return this.#reachable.list();
  }

  /** The tasks of other nodes that have names but are not healthy yet. */
  starting(): readonly Participant[] {
    return this.#stillStarting.list();
  }

  /** Returns all records, used or not, joined by endpoint. */
  remoteRecords(): RemoteEndpointRecord[] {
    return [...new Set([...this.#peers.keys(), ...this.#endpoints.keys()])].flatMap((id) => this.#recordOf(id) ?? []);
  }

  /** Returns the records of the peers that belong to no service, which are few even on a large network. */
  recordsWithoutService(): RemoteEndpointRecord[] {
    return [...this.#withoutService].flatMap((id) => this.#recordOf(id) ?? []);
  }

  #recordOf(endpointId: string): RemoteEndpointRecord | undefined {
    const peer = this.#peers.get(endpointId);
    const named = this.#endpoints.get(endpointId) ?? this.#starting.get(endpointId);
    const from = peer ?? named;
    if (!from) return undefined;
    const stale = (peer?.staleSince ?? named?.staleSince) !== undefined;
    const { owner, ownerAddress } = from;
    return { endpointId, owner, ownerAddress, peer: peer?.value, participant: named?.value, stale };
  }

  /** Whether an endpoint takes part in discovery, reachable or not. */
  names(endpointId: string): boolean {
    return this.#endpoints.has(endpointId) || this.#starting.has(endpointId);
  }

  /** Returns the raw records for the record cache. */
  entries(): { table: string; key: string; value: Uint8Array; owner: string; ownerAddress: string }[] {
    return [...this.#byName].flatMap(([table, entries]) =>
      Array.from(entries, ([key, { bytes, owner, ownerAddress }]) => ({
        table,
        key,
        value: bytes,
        owner,
        ownerAddress,
      })),
    );
  }

  get hasClosed(): boolean {
    return this.#closed.size > 0;
  }

  get size(): number {
    return this.#peers.size + this.#endpoints.size;
  }

  owns(owner: string): boolean {
    for (const entry of this.#endpoints.values()) if (entry.owner === owner) return true;
    return this.starting().some((task) => task.owner === owner);
  }
}

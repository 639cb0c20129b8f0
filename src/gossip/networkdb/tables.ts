/**
 * Stores the table entries of all networks. Pure: it takes events and returns changes for watchers. The newest Lamport
 * time wins, and deleted entries remain as tombstones so that a delayed create cannot resurrect them.
 */
import { withoutText, withText } from "./digest.ts";
import type { TableMessage } from "./messages.ts";

interface Entry {
  readonly owner: string;
  readonly ltime: bigint;
  readonly value: Uint8Array;
  readonly deleting: boolean;
  /** When a tombstone may be reaped, in the clock's milliseconds. */
  readonly reapAt: number;
  /** This local entry was announced again to override another owner's. */
  readonly isReclaimed?: boolean;
}

/** A change as watchers see it. `kind` describes the local effect, regardless of the message's type. */
export interface EntryChange {
  readonly kind: "create" | "update" | "delete";
  readonly networkId: string;
  readonly table: string;
  readonly key: string;
  readonly value: Uint8Array;
  readonly owner: string;
}

export interface Applied {
  readonly change?: EntryChange;
  /** The event is new and should be rebroadcast. */
  readonly fresh: boolean;
  /** A tombstone of an entry that was never seen. */
  readonly unknownTombstone?: boolean;
  /** The event was dropped because the entry limit is reached. */
  readonly full?: boolean;
}

/** Docker retains tombstones for 30 minutes and stops syncing them shortly before that. */
export const REAP_ENTRY_MS = 30 * 60 * 1000;
const REAP_MARGIN_MS = 6_000;

/** A network's entries, by table and then by key. */
type Network = Map<string, Map<string, Entry>>;

interface Placed {
  readonly table: string;
  readonly key: string;
  readonly entry: Entry;
}

export class GossipTables {
  readonly #networks = new Map<string, Network>();
  readonly #digests = new Map<string, number>();
  readonly #capacity: number;
  #size = 0;

  constructor(capacity = 500_000) {
    this.#capacity = capacity;
  }

  /** Entries and tombstones. */
  get size(): number {
    return this.#size;
  }

  get(networkId: string, table: string, key: string): Entry | undefined {
    return this.#networks.get(networkId)?.get(table)?.get(key);
  }

  set(networkId: string, table: string, key: string, entry: Entry): void {
    const network: Network = this.#networks.get(networkId) ?? new Map();
    this.#networks.set(networkId, network);
    const entries = network.get(table) ?? new Map<string, Entry>();
    network.set(table, entries);
    const former = entries.get(key);
    if (former) this.#tally(withoutText, networkId, { table, key, entry: former });
    else this.#size++;
    this.#tally(withText, networkId, { table, key, entry });
    entries.set(key, entry);
  }

  /**
   * Returns a digest that is equal on nodes with the same entries. Tombstones are excluded, because each node reaps
   * them independently.
   */
  digest(networkId: string): number {
    return this.#digests.get(networkId) ?? 0;
  }

  /** Adds an entry to its network's digest or removes it, depending on `change`. */
  #tally(change: typeof withText, networkId: string, { table, key, entry }: Placed): void {
    if (entry.deleting) return;
    this.#digests.set(networkId, change(this.digest(networkId), `${table}/${key}/${entry.owner}/${entry.ltime}`));
  }

  /**
   * Iterates over a network's entries, or one table's, including tombstones. The tables may change during iteration.
   */
  *entries(networkId: string, only?: string): Generator<Placed> {
    for (const [table, entries] of this.#networks.get(networkId) ?? []) {
      if (only !== undefined && table !== only) continue;
      for (const [key, entry] of entries) yield { table, key, entry };
    }
  }

  /** Applies a remote event. The caller has checked that its owner is a member of the network. */
  apply(event: TableMessage, now: number): Applied {
    const { networkId, table, key, owner, ltime, value } = event;
    const known = this.get(networkId, table, key);
    if (known && known.ltime >= ltime) return { fresh: false };
    if (!known && this.#size >= this.#capacity) return { fresh: false, full: true };
    const deleting = event.type === "delete";
    const residual = event.residualReap > 0 ? Math.min(event.residualReap * 1000, REAP_ENTRY_MS) : REAP_ENTRY_MS;
    this.set(networkId, table, key, { owner, ltime, value, deleting, reapAt: deleting ? now + residual : 0 });
    const live = known && !known.deleting ? known : undefined;
    if (deleting) {
      if (!live) return { fresh: known !== undefined, unknownTombstone: known === undefined };
      const last = value.length > 0 ? value : live.value;
      return { fresh: true, change: { kind: "delete", networkId, table, key, value: last, owner } };
    }
    if (live && live.owner === owner && Buffer.compare(live.value, value) === 0) return { fresh: true };
    return { fresh: true, change: { kind: live ? "update" : "create", networkId, table, key, value, owner } };
  }

  /**
   * Drops the entries of `owner` in one network or all. It leaves no tombstones, so the entries can return with their
   * owner.
   */
  dropOwner(owner: string, networkId?: string): EntryChange[] {
    return this.#remove((entry) => entry.owner === owner, networkId);
  }

  /** Drops other nodes' entries in a network that the local node left. */
  dropOthers(self: string, networkId: string): EntryChange[] {
    return this.#remove((entry) => entry.owner !== self, networkId);
  }

  /** Turns the entries of `owner` in a network into tombstones. `shift` is added to their Lamport times. */
  bury(owner: string, networkId: string, shift: bigint, now: number): EntryChange[] {
    const changes: EntryChange[] = [];
    for (const { table, key, entry } of this.entries(networkId)) {
      if (entry.owner !== owner || entry.deleting) continue;
      this.set(networkId, table, key, {
        ...entry,
        ltime: entry.ltime + shift,
        deleting: true,
        reapAt: now + REAP_ENTRY_MS,
      });
      changes.push({ kind: "delete", networkId, table, key, value: entry.value, owner });
    }
    return changes;
  }

  /** Removes expired tombstones. */
  reap(now: number): void {
    this.#remove((entry) => entry.deleting && entry.reapAt - now <= REAP_MARGIN_MS);
  }

  /** Removes whatever is left of a network. */
  dropNetwork(networkId: string): void {
    this.#remove(() => true, networkId);
  }

  #remove(which: (entry: Entry) => boolean, only?: string): EntryChange[] {
    const changes: EntryChange[] = [];
    for (const networkId of only === undefined ? this.#networks.keys() : [only]) {
      const network = this.#networks.get(networkId);
      for (const [table, entries] of network ?? []) {
        for (const [key, entry] of entries) {
          if (!which(entry)) continue;
          entries.delete(key);
          this.#size--;
          this.#tally(withoutText, networkId, { table, key, entry });
          if (entry.deleting) continue;
          changes.push({ kind: "delete", networkId, table, key, value: entry.value, owner: entry.owner });
        }
        if (entries.size === 0) network?.delete(table);
      }
      if (network?.size !== 0) continue;
      this.#networks.delete(networkId);
      this.#digests.delete(networkId);
    }
    return changes;
  }
}

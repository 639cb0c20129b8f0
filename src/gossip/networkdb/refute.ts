/**
 * Refutes false gossip about the local node, which is authoritative for its own state. Older events are ignored. Newer
 * ones are wrong: replays of entries that were deleted and reaped, or leftovers from a previous instance with the same
 * name. Docker nodes leave them in place; Skein broadcasts a still newer event that overrides them everywhere.
 */
import type { Announcer } from "./announcer.ts";
import type { NetworkDbCore } from "./core.ts";
import { encodeDb, type NetworkMessage, type TableMessage } from "./messages.ts";
import { REAP_ENTRY_MS } from "./tables.ts";

/** Rate limit for refutations, so that a peer cannot use this node for amplification. */
const PER_SECOND = 200;

export class Refuter {
  readonly #core: NetworkDbCore;
  readonly #announcer: Announcer;
  #left = PER_SECOND;

  constructor(core: NetworkDbCore, announcer: Announcer) {
    this.#core = core;
    this.#announcer = announcer;
  }

  /** Called every second. */
  refill(): void {
    this.#left = PER_SECOND;
  }

  /** Checks an entry attributed to the local node, in a network that it is in. */
  entry(event: TableMessage): void {
    const { networkId, table, key, ltime } = event;
    const mine = this.#core.tables.get(networkId, table, key);
    const gone = mine === undefined || mine.deleting;
    const wrong = event.type === "delete" ? !gone : gone || Buffer.compare(mine.value, event.value) !== 0;
    if (!wrong || (mine !== undefined && ltime < mine.ltime) || !this.#may()) return;
    if (gone) this.#say(event, event.value, true);
    else this.#say(event, mine.value, false);
  }

  /**
   * Returns whether another node's event has the key of a live local entry, and must therefore be ignored. If the event
   * is at least as new, the local entry is announced again. This happens after a restart at another address: the
   * previous instance counts as alive for a while, and its clock may be ahead. An entry is reclaimed only once, so that
   * two live owners do not override each other indefinitely.
   */
  reclaim(event: TableMessage): boolean {
    const mine = this.#core.tables.get(event.networkId, event.table, event.key);
    if (mine?.owner !== this.#core.options.name || mine.deleting) return false;
    if (event.ltime >= mine.ltime && !mine.isReclaimed && this.#may()) this.#say(event, mine.value, false, true);
    return true;
  }

  /** Checks a claim that the local node joined or left a network. */
  network(event: NetworkMessage): void {
    const { own, peers, options, networkClock, tables } = this.#core;
    const { networkId } = event;
    const within = own.has(networkId);
    const said = peers.attachmentTime(options.name, networkId);
    if (within === (event.type === "join") || (said !== undefined && event.ltime < said)) return;
    if (!this.#may()) return;
    const ltime = networkClock.increment();
    peers.attach(options.name, networkId, ltime);
    if (!within) {
      peers.detach(options.name, networkId, ltime, options.clock.now());
      this.#announcer.network("leave", networkId, ltime);
      return;
    }
    this.#announcer.network("join", networkId, ltime);
    // Peers that accepted the claim have turned our entries in that network into tombstones.
    for (const { table, key, entry } of [...tables.entries(networkId)]) {
      if (entry.owner === options.name && !entry.deleting) this.#say({ networkId, table, key }, entry.value, false);
    }
  }

  /** Stores a local entry or tombstone with a new Lamport time and gossips it, which overrides the false event. */
  #say(
    at: Pick<TableMessage, "networkId" | "table" | "key">,
    value: Uint8Array,
    deleting: boolean,
    isReclaimed = false,
  ): void {
    const { options, tables, tableClock, gossip } = this.#core;
    const { name: owner, clock } = options;
    const { networkId, table, key } = at;
    const ltime = tableClock.increment();
    const reapAt = deleting ? clock.now() + REAP_ENTRY_MS : 0;
    tables.set(networkId, table, key, { owner, ltime, value, deleting, reapAt, isReclaimed });
    const type = deleting ? "delete" : "create";
    const residualReap = deleting ? REAP_ENTRY_MS / 1000 : 0;
    const event: TableMessage = { kind: "table", type, ltime, owner, networkId, table, key, value, residualReap };
    gossip.push(networkId, `${table}/${key}`, encodeDb(event), true);
  }

  /** Counts a refutation against the rate limit. Returns false if the limit is reached. */
  #may(): boolean {
    const { counters } = this.#core.options;
    if (this.#left <= 0) {
      counters.add("ignored.aboutUs");
      return false;
    }
    this.#left--;
    counters.add("refuted");
    return true;
  }
}

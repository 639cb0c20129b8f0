/** Schedules bulk syncs: after joining a network, shortly after a gap is detected, and every 30 seconds. */
import type { Clock } from "../../base/time/clock.ts";
import { sample } from "../memberlist/shuffle.ts";
import type { BulkSyncer } from "./bulksync.ts";
import type { KeyedTimer } from "./keyed-timer.ts";
import type { Peers } from "./peers.ts";

export interface OwnNetwork {
  /** The initial sync is complete. From then on, received events are rebroadcast. */
  inSync: boolean;
  /** Local entries were created before all members could have learned of the join. */
  early: boolean;
  joinedAt: number;
}

/** How long joining a network waits for the members' responses. */
const JOIN_TIMEOUT_MS = 10_000;
/** How long after a join peers may still be unaware of it. */
export const SETTLE_MS = 2_000;
/** After a partition, all peers are usually known to be alive within this time of the first. */
const RETURN_MS = 500;
const SETTLE_PEERS = 32;
/** A joining node fetches all entries from this many members, and only their own entries from the others. */
const FULL_PEERS = 1;
/** Full syncs only repair what gossip missed. Their interval grows by one step per this many entries. */
const STEP_ENTRIES = 25_000;
/**
 * Cooldown between catch-up syncs. It grows with the number of entries at about the same rate as the full sync
 * interval.
 */
const COOLDOWN_MS = 3_000;
const COOLDOWN_PER_ENTRY_MS = 1;

export class SyncPlan {
  readonly #clock: Clock;
  readonly #random: () => number;
  readonly #bulk: BulkSyncer;
  readonly #peers: Peers;
  readonly #own: ReadonlyMap<string, OwnNetwork>;
  readonly #later: KeyedTimer;
  readonly #tables: { readonly size: number };
  #round = 0;
  #cooldownUntil = 0;

  constructor(
    options: { readonly clock: Clock; readonly random: () => number },
    state: {
      bulk: BulkSyncer;
      peers: Peers;
      own: ReadonlyMap<string, OwnNetwork>;
      later: KeyedTimer;
      tables: { readonly size: number };
    },
  ) {
    this.#clock = options.clock;
    this.#random = options.random;
    this.#bulk = state.bulk;
    this.#peers = state.peers;
    this.#own = state.own;
    this.#later = state.later;
    this.#tables = state.tables;
  }

  /** Syncs with all members of a newly joined network, with a timeout. */
  async joining(networkId: string, own: OwnNetwork): Promise<void> {
    const members = this.#peers.others(networkId);
    const syncs = sample(members, this.#random, members.length).map((peer, index) =>
      index < FULL_PEERS ? this.#bulk.sync(peer, this.#peers.common(peer)) : this.#bulk.sync(peer, [networkId], true),
    );
    await new Promise<void>((resolve) => {
      const cancel = this.#clock.after(JOIN_TIMEOUT_MS, resolve);
      Promise.all(syncs).then(() => {
        cancel();
        resolve();
      });
    });
    own.inSync = true;
    this.#later.run(`settle/${networkId}`, SETTLE_MS, () => this.#settle(networkId, own));
  }

  /** Schedules a sync of own entries with a peer in a second or two, unless one happens first. */
  soon(peer: string, networkId: string, asked = this.#clock.now()): void {
    this.#later.run(`sync/${peer}/${networkId}`, 1_000 + this.#random() * 1_000, () => {
      if (!this.#own.has(networkId) || !this.#peers.isMember(peer, networkId)) return;
      if ((this.#bulk.syncedAt(peer, networkId) ?? -1) > asked) return;
      if (this.#bulk.mayBeWaiting(peer)) this.soon(peer, networkId, asked);
      else this.#bulk.sync(peer, [networkId], true);
    });
  }

  /**
   * Compares the tables with random members. It is called every 30 seconds, and skips rounds if the tables are large.
   */
  async periodic(): Promise<void> {
    if (this.#round++ % Math.max(1, Math.ceil(this.#tables.size / STEP_ENTRIES)) === 0)
      await this.#exchangeAll("verify");
  }

  /**
   * Call when a dead peer returns. The next catch-up waits for the other peers to return too, so that their entries
   * arrive together. Otherwise a container could hear from one peer about another whose name does not resolve yet.
   */
  awaitReturningPeers(): void {
    this.#cooldownUntil = Math.max(this.#cooldownUntil, this.#clock.now() + RETURN_MS);
  }

  /**
   * Resyncs after the local node was cut off. `learn` refreshes network membership. A cooldown limits the cost on a
   * flapping network.
   */
  catchUp(learn: () => void): void {
    this.#later.run("catch up", Math.max(0, this.#cooldownUntil - this.#clock.now()), () => {
      this.#cooldownUntil = this.#clock.now() + COOLDOWN_MS + this.#tables.size * COOLDOWN_PER_ENTRY_MS;
      learn();
      void this.#exchangeAll("sync");
      // The members of the syncs above pass our entries on by gossip, which may miss some nodes. So send the entries to
      // more members directly.
      const members = new Set([...this.#own.keys()].flatMap((networkId) => this.#peers.others(networkId)));
      for (const peer of sample([...members], this.#random, SETTLE_PEERS)) {
        if (!this.#bulk.mayBeWaiting(peer)) this.#bulk.sync(peer, this.#peers.common(peer), true);
        else for (const networkId of this.#peers.common(peer)) this.soon(peer, networkId);
      }
    });
  }

  /** Syncs each network with one random member, or with a second if the first does not respond. */
  async #exchangeAll(how: "sync" | "verify"): Promise<void> {
    const covered = new Set<string>();
    for (const networkId of [...this.#own.keys()]) {
      if (covered.has(networkId)) continue;
      const idle = this.#peers.others(networkId).filter((peer) => !this.#bulk.mayBeWaiting(peer));
      for (const peer of sample(idle, this.#random, 2)) {
        const common = this.#peers.common(peer);
        if (!(await this.#bulk[how](peer, common))) continue;
        for (const id of common) covered.add(id);
        break;
      }
    }
  }

  /**
   * Docker nodes drop our first entries if they have not yet learned of our join, so send the entries again. Skein
   * nodes buffer them.
   */
  #settle(networkId: string, own: OwnNetwork): void {
    if (!own.early || this.#own.get(networkId) !== own) return;
    const others = this.#peers.others(networkId).filter((peer) => !this.#bulk.isSkein(peer));
    for (const peer of sample(others, this.#random, SETTLE_PEERS)) this.#bulk.sync(peer, [networkId], true);
  }
}

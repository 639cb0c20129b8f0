/**
 * Bulk sync (anti-entropy): two nodes exchange all entries of their shared networks, over one stream in each direction.
 * The initiator waits for the response. One exchange runs per peer at a time, and requests made meanwhile are coalesced
 * into the next.
 *
 * Large syncs are split into parts, so that no node blocks for long or rejects them as too large. A part is a sync that
 * names no networks; its entries are applied, and the sync that names the networks comes last. Docker nodes treat any
 * sync as the response and apply the others as they arrive.
 *
 * Usually both nodes have the same entries. A Skein peer may therefore be sent only digests, in a part, and requests an
 * exchange for the networks whose digests differ.
 */

import { messageOf } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import type { Clock } from "../../base/time/clock.ts";
import type { Counters } from "../memberlist/counters.ts";
import { type BulkSync, encodeDb } from "./messages.ts";

export interface BulkSyncDeps {
  readonly self: string;
  readonly clock: Clock;
  readonly log: Logger;
  readonly counters: Counters;
  /** The table clock's time. */
  readonly time: () => bigint;
  /** Lazily encodes the entries of the networks as events: all of them, or only the local node's. */
  readonly collect: (networks: readonly string[], ownOnly: boolean) => Iterable<Uint8Array>;
  /** Returns the digest of a network's members and entries. */
  readonly digest: (networkId: string) => number;
  /** Applies a sync received from a peer. */
  readonly apply: (sync: BulkSync) => Promise<void>;
  readonly isKnown: (peer: string) => boolean;
  /** Sends on a stream; rejects when the peer cannot be reached. */
  readonly send: (peer: string, payload: Uint8Array) => Promise<void>;
}

/** Idle timeout while waiting for a peer's response. */
const RESPONSE_TIMEOUT_MS = 30_000;
/**
 * About a thousand entries, or 10 ms of work on each side. A network with 100,000 entries is 24 MB; in one message,
 * that blocks a node until its peers declare it dead.
 */
const PART_BYTES = 256 << 10;

/** How long a request or a response may be under way if TCP has to repeat packets. */
const IN_FLIGHT_MS = 4_000;

const noDigests: ReadonlyMap<string, number> = new Map();

interface Exchange {
  readonly ltime: bigint;
  /** Resets the idle timeout when a part of the response arrives. */
  readonly heard: () => void;
  readonly done: (ok: boolean) => void;
}

interface Queued {
  readonly networks: Set<string>;
  ownOnly: boolean;
  readonly result: Promise<boolean>;
}

export class BulkSyncer {
  readonly #deps: BulkSyncDeps;
  readonly #running = new Map<string, Exchange>();
  /** The exchange that waits behind the running one, by peer. Further requests are merged into it. */
  readonly #next = new Map<string, Queued>();
  /** The result of each peer's last exchange, running or queued. */
  readonly #tails = new Map<string, Promise<boolean>>();
  readonly #syncedAt = new Map<string, number>();
  /** Peers that are known to support digests. */
  readonly #comparing = new Set<string>();
  readonly #waitsUntil = new Map<string, number>();

  constructor(deps: BulkSyncDeps) {
    this.#deps = deps;
  }

  /**
   * Syncs these networks with a peer. Resolves to false if it does not respond. `ownOnly` limits the exchange to
   * entries owned by the two nodes, which avoids duplicates when syncing with many peers.
   */
  sync(peer: string, networks: readonly string[], ownOnly = false): Promise<boolean> {
    if (networks.length === 0) return Promise.resolve(true);
    const queued = this.#next.get(peer);
    if (queued) {
      for (const networkId of networks) queued.networks.add(networkId);
      queued.ownOnly &&= ownOnly;
      return queued.result;
    }
    const wanted = { networks: new Set(networks), ownOnly };
    const tail = this.#tails.get(peer);
    const run = () => {
      this.#next.delete(peer);
      return this.#exchange(peer, [...wanted.networks], wanted.ownOnly);
    };
    const result = tail ? tail.then(run) : run();
    if (tail) this.#next.set(peer, Object.assign(wanted, { result }));
    this.#tails.set(peer, result);
    result.finally(() => {
      if (this.#tails.get(peer) === result) this.#tails.delete(peer);
    });
    return result;
  }

  /**
   * Like `sync`, for when no difference is expected. A peer that supports digests only gets those, and starts a sync if
   * they differ.
   */
  async verify(peer: string, networks: readonly string[]): Promise<boolean> {
    if (!this.#comparing.has(peer)) return this.sync(peer, networks);
    const digests = new Map(networks.map((networkId) => [networkId, this.#deps.digest(networkId)]));
    return this.push(peer, [], digests);
  }

  /** Whether the peer has sent a sync with Skein's extensions. */
  isSkein(peer: string): boolean {
    return this.#comparing.has(peer);
  }

  /** Notes that a request of the peer, or the response to it, is under way. */
  noteWaiting(peer: string): void {
    if (this.#deps.isKnown(peer)) this.#waitsUntil.set(peer, this.#deps.clock.steady() + IN_FLIGHT_MS);
  }

  /**
   * Whether a peer may be a Docker node that is waiting for our response. If such a node gets a request meanwhile, it
   * misses the response and waits for 30 seconds, which delays its joining the network. Callers should therefore
   * postpone syncs that are only a precaution.
   */
  mayBeWaiting(peer: string): boolean {
    return !this.#comparing.has(peer) && this.#deps.clock.steady() < (this.#waitsUntil.get(peer) ?? 0);
  }

  /** When this network was last exchanged with the peer. */
  syncedAt(peer: string, networkId: string): number | undefined {
    return this.#syncedAt.get(`${peer}/${networkId}`);
  }

  forgetNetwork(networkId: string): void {
    for (const key of this.#syncedAt.keys()) if (key.endsWith(`/${networkId}`)) this.#syncedAt.delete(key);
  }

  forget(peer: string): void {
    for (const key of this.#syncedAt.keys()) if (key.startsWith(`${peer}/`)) this.#syncedAt.delete(key);
    this.#waitsUntil.delete(peer);
    this.#running.get(peer)?.done(false);
  }

  /**
   * Forgets which of the peers that cannot return support digests. This must outlast a peer's failure, or the syncs
   * after a partition would be postponed as for a Docker node (see `mayBeWaiting`).
   */
  reap(mayReturn: (peer: string) => boolean): void {
    for (const peer of this.#comparing) if (!mayReturn(peer)) this.#comparing.delete(peer);
  }

  /** Fails all exchanges that are waiting for a response. */
  close(): void {
    for (const exchange of this.#running.values()) exchange.done(false);
  }

  /** Handles a peer's request or response, or a part of either. */
  async receive(sync: BulkSync): Promise<void> {
    this.#deps.counters.add("bulkSyncs");
    const running = this.#running.get(sync.node);
    running?.heard();
    if (sync.unsolicited) this.noteWaiting(sync.node);
    await this.#deps.apply(sync);
    if (sync.digests) this.#compare(sync.node, sync.digests);
    const isPart = sync.networks.length === 0;
    // Like Docker 29, treat any sync that is newer than the request as its response.
    if (running && !isPart && (!sync.unsolicited || sync.ltime > running.ltime)) {
      this.#mark(sync.node, sync.networks);
      running.done(true);
    }
    if (!sync.unsolicited) return;
    try {
      await this.#send(sync.node, sync.networks, { unsolicited: false, ownOnly: sync.ownOnly });
      this.#mark(sync.node, sync.networks);
    } catch (error) {
      this.#failed(sync.node, error);
    }
  }

  /** Sends a peer events that are too many for packets. Returns false on failure. */
  async push(peer: string, events: readonly Uint8Array[], digests = noDigests): Promise<boolean> {
    try {
      await this.#send(peer, [], { unsolicited: false, ownOnly: true, digests }, events);
      return true;
    } catch (error) {
      this.#failed(peer, error);
      return false;
    }
  }

  /** Starts a sync of the networks whose digest differs from the peer's. */
  #compare(peer: string, digests: ReadonlyMap<string, number>): void {
    const { digest, counters, isKnown } = this.#deps;
    if (!isKnown(peer)) return;
    this.#comparing.add(peer);
    const differing = [...digests].flatMap(([networkId, theirs]) => (theirs === digest(networkId) ? [] : [networkId]));
    if (digests.size > 0) counters.add(differing.length > 0 ? "digestsDiffered" : "digestsAgreed");
    void this.sync(peer, differing);
  }

  async #exchange(peer: string, networks: readonly string[], ownOnly: boolean): Promise<boolean> {
    const { clock, time } = this.#deps;
    const { promise, resolve } = Promise.withResolvers<boolean>();
    let cancel = () => {};
    const heard = () => {
      cancel();
      cancel = clock.after(RESPONSE_TIMEOUT_MS, () => resolve(false));
    };
    heard();
    this.#running.set(peer, { ltime: time(), heard, done: resolve });
    try {
      await this.#send(peer, networks, { unsolicited: true, ownOnly });
      heard();
      return await promise;
    } catch (error) {
      this.#failed(peer, error);
      return false;
    } finally {
      cancel();
      this.#running.delete(peer);
    }
  }

  async #send(
    peer: string,
    networks: readonly string[],
    kind: Pick<BulkSync, "unsolicited" | "ownOnly" | "digests">,
    events: Iterable<Uint8Array> = this.#deps.collect(networks, kind.ownOnly),
  ): Promise<void> {
    const { self: node, time, send } = this.#deps;
    const sendOne = (messages: readonly Uint8Array[], last: boolean) => {
      const payload = encodeDb({ kind: "compound", messages });
      const asked = { networks: last ? networks : [], unsolicited: last && kind.unsolicited, ownOnly: kind.ownOnly };
      const { digests = noDigests } = kind;
      return send(peer, encodeDb({ kind: "bulkSync", ltime: time(), node, ...asked, digests, payload }));
    };
    let part: Uint8Array[] = [];
    let size = 0;
    for (const event of events) {
      if (size > 0 && size + event.length > PART_BYTES) {
        await sendOne(part, false);
        part = [];
        size = 0;
      }
      part.push(event);
      size += event.length + 16;
    }
    await sendOne(part, true);
  }

  #mark(peer: string, networks: readonly string[]): void {
    for (const networkId of networks) this.#syncedAt.set(`${peer}/${networkId}`, this.#deps.clock.now());
  }

  #failed(peer: string, error: unknown): void {
    this.#deps.counters.add("bulkSyncFailures");
    this.#deps.log.debug("gossip bulk sync failed", { peer, error: messageOf(error) });
  }
}

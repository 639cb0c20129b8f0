/**
 * Handles inbound packets, streams, push/pulls and bulk syncs. Start reading at `message`. Events that arrive before
 * their prerequisites are buffered briefly, and events about the local node go to the refuter.
 */
import type { NetworkDbCore } from "./core.ts";
import {
  type BulkSync,
  type DbMessage,
  decodeDb,
  encodeDb,
  type NetworkMessage,
  type NodeMessage,
  type TableMessage,
} from "./messages.ts";
import { Pending } from "./pending.ts";
import type { Refuter } from "./refute.ts";
import { REAP_ENTRY_MS } from "./tables.ts";

const MAX_NESTING = 3;
/** Number of sync events applied before yielding to the event loop, about 10 ms of work. */
const APPLY_BATCH = 1_000;
/** A message is abandoned after this many malformed parts. */
const MAX_BAD = 1_000;
/** Events from bulk syncs are not rebroadcast while the queue is longer than this. */
const BUSY_QUEUE = 500;
const PENDING_MS = 10_000;
const PENDING_CAPACITY = 8192;
/** A tombstone for an unknown entry is only rebroadcast if at least this much of its lifetime remains. */
const YOUNG_TOMBSTONE_MS = REAP_ENTRY_MS / 6;

export class InboundHandler {
  readonly #core: NetworkDbCore;
  readonly #refuter: Refuter;
  readonly #left: (name: string) => void;
  readonly #pendingTables = new Pending<{ event: TableMessage; bulk: boolean }>(PENDING_MS, PENDING_CAPACITY);
  readonly #pendingNetworks = new Pending<NetworkMessage>(PENDING_MS, PENDING_CAPACITY);
  /** Number of malformed parts in the current message. */
  #bad = 0;

  /** `left` is called when a node announces that it leaves the cluster. */
  constructor(core: NetworkDbCore, refuter: Refuter, left: (name: string) => void) {
    this.#core = core;
    this.#refuter = refuter;
    this.#left = left;
  }

  /** Number of buffered events. */
  get waiting(): number {
    return this.#pendingTables.size + this.#pendingNetworks.size;
  }

  message(payload: Uint8Array): void {
    this.#bad = 0;
    this.#decoded(payload, 0);
  }

  /** Merges a peer's full view of network membership. */
  merge(state: Uint8Array): void {
    let message: DbMessage;
    try {
      message = decodeDb(state);
    } catch {
      this.#malformed();
      return;
    }
    if (message.kind !== "pushPull") return;
    const { ltime, node } = message;
    this.#onNode({ kind: "node", type: "join", ltime, node });
    for (const { leaving, ...entry } of message.networks) {
      this.#onNetwork({ kind: "network", type: leaving ? "leave" : "join", ...entry }, false);
    }
  }

  /** Applies a bulk sync, in batches if it is large. */
  async bulk(sync: BulkSync): Promise<void> {
    const messages = partsOf(sync);
    let bad = messages ? 0 : 1;
    for (const [index, part] of messages?.entries() ?? []) {
      if (index % APPLY_BATCH === APPLY_BATCH - 1) await new Promise((resolve) => setImmediate(resolve));
      if (!this.#bulkPart(part) && ++bad === MAX_BAD) break;
    }
    if (bad > 0) this.#malformed(bad);
  }

  /** Replays the buffered events of a node that memberlist has just learned of. */
  onNodeKnown(name: string): void {
    for (const event of this.#pendingNetworks.take(name)) this.#onNetwork(event, true);
  }

  /** Drops expired buffered events. Called every second. */
  expire(): void {
    const now = this.#core.options.clock.now();
    const late = this.#pendingTables.expire(now) + this.#pendingNetworks.expire(now);
    if (late > 0) this.#core.options.counters.add("dropped.ownerUnknown", late);
  }

  #decoded(payload: Uint8Array, depth: number): void {
    let message: DbMessage;
    try {
      if (depth > MAX_NESTING) throw new RangeError("networkdb: nested too deep");
      message = decodeDb(payload);
    } catch {
      this.#bad++;
      this.#malformed();
      return;
    }
    this.#handle(message, depth);
  }

  #handle(message: DbMessage, depth: number): void {
    const { options, peers, bulk, tableClock } = this.#core;
    switch (message.kind) {
      case "node":
        this.#onNode(message);
        break;
      case "network":
        this.#onNetwork(message, true);
        break;
      case "table":
        this.#onTable(message, false);
        break;
      case "bulkSync":
        if (message.node === options.name || !this.#core.witness(tableClock, message.ltime)) return;
        bulk.receive(message);
        break;
      case "compound":
        for (const part of message.messages) {
          if (this.#bad >= MAX_BAD) return;
          this.#decoded(part, depth + 1);
        }
        break;
      case "direct":
        if (peers.get(message.node)?.status === "active") options.onMessage(message.payload, message.node);
        break;
      case "pushPull":
        this.#malformed();
        break;
    }
  }

  #onNode(event: NodeMessage): void {
    const { options, peers, networkClock } = this.#core;
    if (!this.#core.witness(networkClock, event.ltime) || event.node === options.name) return;
    if (!peers.freshNodeEvent(event) || event.type === "join") return;
    this.#left(event.node);
    this.#core.broadcast(`node/${event.node}`, encodeDb(event));
  }

  #onNetwork(event: NetworkMessage, passOn: boolean): void {
    const { options, peers, tables, networkClock } = this.#core;
    const { name, clock, counters } = options;
    if (!this.#core.witness(networkClock, event.ltime)) return;
    if (event.node === name) {
      this.#refuter.network(event);
      return;
    }
    const verdict = peers.networkEvent(event, clock.now());
    if (verdict === "full") counters.add("dropped.attachmentsFull");
    if (verdict === "unknown") {
      if (this.#pendingNetworks.add(event.node, event, clock.now()) === "full") counters.add("dropped.pendingFull");
    }
    if (verdict !== "fresh") return;
    if (passOn) this.#core.broadcast(`net/${event.node}/${event.networkId}`, encodeDb(event));
    if (passOn && event.type === "join" && this.#core.own.has(event.networkId)) this.#core.bulk.noteWaiting(event.node);
    if (event.type === "leave") this.#core.notify(tables.bury(event.node, event.networkId, 0n, clock.now()));
    else this.#attached(event.node, event.networkId);
  }

  /** Replays buffered events after a node joins a network, and schedules a sync if the local node is a member too. */
  #attached(node: string, networkId: string): void {
    for (const { event, bulk } of this.#pendingTables.take(`${node}/${networkId}`)) this.#onTable(event, bulk);
    if (!this.#core.own.has(networkId)) return;
    this.#core.plan.soon(node, networkId);
    this.#core.gossip.resume();
  }

  #onTable(event: TableMessage, bulk: boolean): void {
    const { options, own: networks, peers, tables, gossip, tableClock } = this.#core;
    const { name, clock, counters } = options;
    if (!this.#core.witness(tableClock, event.ltime)) return;
    const own = networks.get(event.networkId);
    if (!own) {
      counters.add("ignored.notInNetwork");
      return;
    }
    if (event.owner === name) {
      this.#refuter.entry(event);
      return;
    }
    if (!peers.isMember(event.owner, event.networkId)) {
      this.#tooEarly(event, bulk);
      return;
    }
    if (this.#refuter.reclaim(event)) return;
    const { change, fresh, unknownTombstone, full } = tables.apply(event, clock.now());
    if (full) counters.add("dropped.tablesFull");
    if (change) this.#core.notify([change]);
    const worthy = fresh || (unknownTombstone && bulk && event.residualReap * 1000 > YOUNG_TOMBSTONE_MS);
    if (!worthy || !own.inSync || (bulk && gossip.queuedFor(event.networkId) > BUSY_QUEUE)) return;
    gossip.push(event.networkId, `${event.table}/${event.key}`, encodeDb(event), false);
  }

  /**
   * Buffers an event whose owner is not known to be in the network. Unless that resolves by itself, the node syncs with
   * the owner.
   */
  #tooEarly(event: TableMessage, bulk: boolean): void {
    const { options, later } = this.#core;
    const path = `${event.owner}/${event.networkId}`;
    const kept = this.#pendingTables.add(path, { event, bulk }, options.clock.now());
    if (kept === "full") options.counters.add("dropped.pendingFull");
    if (kept !== "first") return;
    later.run(`ask/${event.owner}`, 1_000, () => {
      if (this.#pendingTables.has(path)) this.#core.exchange(event.owner);
    });
  }

  #bulkPart(part: Uint8Array): boolean {
    let event: DbMessage;
    try {
      event = decodeDb(part);
    } catch {
      return false;
    }
    if (event.kind === "table") this.#onTable(event, true);
    else if (event.kind === "network") this.#onNetwork(event, false);
    else return false;
    return true;
  }

  #malformed(count = 1): void {
    this.#core.options.counters.add("dropped.dbMalformed", count);
  }
}

function partsOf(sync: BulkSync): readonly Uint8Array[] | undefined {
  try {
    const payload = decodeDb(sync.payload);
    return payload.kind === "compound" ? payload.messages : undefined;
  } catch {
    return undefined;
  }
}

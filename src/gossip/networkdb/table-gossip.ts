/**
 * Disseminates table events. Each network has a queue that is gossiped to three random members every 200 ms. Local
 * events are also sent directly to the members, so they usually take one hop: in packets, or on streams if they exceed
 * a few packets.
 */
import type { Clock } from "../../base/time/clock.ts";
import { retransmitLimit, TransmitQueue } from "../memberlist/queue.ts";
import { GossipRounds } from "../memberlist/rounds.ts";
import { sample } from "../memberlist/shuffle.ts";
import { encodeDb } from "./messages.ts";

export interface TableGossipDeps {
  readonly clock: Clock;
  readonly random: () => number;
  /** Other members of a network. */
  readonly others: (networkId: string) => string[];
  readonly send: (peer: string, payload: Uint8Array) => void;
  /** Sends events on a stream. */
  readonly stream: (peer: string, networkId: string, events: readonly Uint8Array[]) => void;
  readonly gossipIntervalMs: number;
  readonly packetBytes: number;
  readonly retransmitMult: number;
  /** Number of members that receive local events directly. */
  readonly eagerNodes: number;
}

const FANOUT = 3;
/** Overhead per event in bytes, as Docker calculates it. */
const PER_EVENT = 4;
const HEAD_BYTES = 5;
/** Maximum packets per tick and target. A long queue drains faster, up to this limit. */
const MAX_PACKETS = 8;
const EVENTS_PER_PACKET = 5;
/** Direct sends larger than this many packets use streams. */
const EAGER_PACKETS = 8;
const EAGER_DELAY_MS = 5;
/** Members beyond `eagerNodes` also get local events on streams, while the total stays below this limit. */
const STREAM_BYTES = 64 << 20;

/** A network's local events that wait to be sent directly to its members, ahead of the gossip rounds. */
interface Eager {
  readonly messages: Uint8Array[];
  bytes: number;
}

export class TableGossip {
  readonly #deps: TableGossipDeps;
  readonly #queues = new Map<string, TransmitQueue>();
  readonly #eager = new Map<string, Eager>();
  readonly #rounds: GossipRounds;
  #cancelEager: (() => void) | undefined;

  constructor(deps: TableGossipDeps) {
    this.#deps = deps;
    this.#rounds = new GossipRounds(deps.clock, deps.gossipIntervalMs, () => this.#round());
  }

  get queued(): number {
    return [...this.#queues.values()].reduce((sum, queue) => sum + queue.size, 0);
  }

  queuedFor(networkId: string): number {
    return this.#queues.get(networkId)?.size ?? 0;
  }

  /** Queues an encoded event. Returns false if it is too large for a packet and is not sent on a stream either. */
  push(networkId: string, key: string, message: Uint8Array, own: boolean): boolean {
    const space = this.#capacity;
    const fits = message.length + PER_EVENT <= space;
    const eager = own && this.#deps.eagerNodes > 0 ? this.#eagerFor(networkId) : undefined;
    if (eager) {
      eager.messages.push(message);
      eager.bytes += message.length + PER_EVENT;
    }
    // Events that are sent on streams need not be gossiped as well.
    if (fits && (eager?.bytes ?? 0) <= EAGER_PACKETS * space) this.#queue(networkId).push({ key, message });
    this.#rounds.resume();
    return fits || eager !== undefined;
  }

  /**
   * Resumes gossip. Call it when a network may have gained a member, because queued events may have had no recipient.
   */
  resume(): void {
    this.#rounds.resume();
  }

  /** Runs one gossip round for every network. Returns whether it sent anything. */
  #round(): boolean {
    let hasSent = false;
    for (const [networkId, queue] of this.#queues) {
      if (queue.size === 0) continue;
      const targets = sample(this.#deps.others(networkId), this.#deps.random, FANOUT);
      for (const target of targets) {
        const packets = Math.min(MAX_PACKETS, 1 + Math.floor(queue.size / (2 * EVENTS_PER_PACKET)));
        for (let i = 0; i < packets && queue.size > 0; i++) {
          this.#send(target, queue.take(PER_EVENT, this.#deps.packetBytes - HEAD_BYTES));
          hasSent = true;
        }
      }
    }
    return hasSent;
  }

  drop(networkId: string): void {
    this.#queues.delete(networkId);
    this.#eager.delete(networkId);
  }

  close(): void {
    this.#cancelEager?.();
    this.#rounds.close();
    this.#queues.clear();
  }

  get #capacity(): number {
    return this.#deps.packetBytes - HEAD_BYTES;
  }

  #queue(networkId: string): TransmitQueue {
    const known = this.#queues.get(networkId);
    if (known) return known;
    const limit = () => retransmitLimit(this.#deps.retransmitMult, this.#deps.others(networkId).length + 1);
    const queue = new TransmitQueue(limit);
    this.#queues.set(networkId, queue);
    return queue;
  }

  #eagerFor(networkId: string): Eager {
    const known = this.#eager.get(networkId);
    if (known) return known;
    const eager: Eager = { messages: [], bytes: 0 };
    this.#eager.set(networkId, eager);
    this.#cancelEager ??= this.#deps.clock.after(EAGER_DELAY_MS, () => this.#flush());
    return eager;
  }

  #flush(): void {
    this.#cancelEager = undefined;
    const { others, random, eagerNodes, stream } = this.#deps;
    for (const [networkId, { messages, bytes }] of this.#eager) {
      const space = this.#capacity;
      const packets = bytes <= EAGER_PACKETS * space ? pack(messages, space) : undefined;
      if (packets && messages.every((message) => message.length + PER_EVENT <= space)) {
        for (const target of sample(others(networkId), random, eagerNodes)) {
          for (const packet of packets) this.#send(target, packet);
        }
        continue;
      }
      const count = Math.max(eagerNodes, Math.floor(STREAM_BYTES / bytes));
      for (const target of sample(others(networkId), random, count)) stream(target, networkId, messages);
    }
    this.#eager.clear();
  }

  #send(target: string, messages: readonly Uint8Array[]): void {
    if (messages.length > 0) this.#deps.send(target, encodeDb({ kind: "compound", messages }));
  }
}

/** Splits messages, in order, into groups of at most `space` bytes. */
function pack(messages: readonly Uint8Array[], space: number): Uint8Array[][] {
  const groups: Uint8Array[][] = [];
  let left = 0;
  for (const message of messages) {
    const cost = message.length + PER_EVENT;
    if (cost > left || groups.length === 0) {
      groups.push([]);
      left = space;
    }
    groups.at(-1)?.push(message);
    left -= cost;
  }
  return groups;
}

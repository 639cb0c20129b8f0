/**
 * The I/O shell around SWIM: it owns the timers, feeds packets to the state machine and executes the resulting actions.
 * Start reading at `#onMessage` (input) and `#perform` (output). `outbox.ts` sends packets, `probe.ts` sends probes,
 * `responder.ts` responds to them, and `streams.ts` handles TCP exchanges.
 */
import { addressBytes } from "./address.ts";
import { Awareness } from "./awareness.ts";
import { pushPullInterval } from "./config.ts";
import { afterPendingInput } from "./late-timer.ts";
import { decodeMessage, encodeMessage, messageType, type Ping } from "./messages.ts";
import { Outbox, userMessage } from "./outbox.ts";
import { decodePacket } from "./packet.ts";
import { Prober } from "./probe.ts";
import type { PushPull } from "./pushpull.ts";
import { retransmitLimit, TransmitQueue } from "./queue.ts";
import { Responder } from "./responder.ts";
import { GossipRounds } from "./rounds.ts";
import { sample } from "./shuffle.ts";
import { type Action, isLiveMember, type KnownMember, MemberState } from "./state.ts";
import { Streams } from "./streams.ts";
import type { Delegate, MemberlistOptions } from "./types.ts";

/** Number of nodes that are notified directly when this node leaves. */
const FLOOD_NODES = 32;

export class Memberlist {
  readonly #options: MemberlistOptions;
  readonly #state: MemberState;
  readonly #queue: TransmitQueue;
  readonly #awareness: Awareness;
  readonly #prober: Prober;
  readonly #responder: Responder;
  readonly #delegate: Delegate;
  readonly #outbox: Outbox;
  readonly #streams: Streams;
  readonly #rounds: GossipRounds;
  readonly #timers = new Set<() => void>();
  #cancelSuspicion = () => {};
  #cancelPushPull = () => {};
  #closed = false;

  constructor(options: MemberlistOptions, delegate: Delegate) {
    const { config } = options;
    this.#options = options;
    this.#delegate = delegate;
    this.#state = new MemberState({ ...config, name: options.name });
    this.#queue = new TransmitQueue(() => retransmitLimit(config.retransmitMult, this.#state.size));
    this.#awareness = new Awareness(config.awarenessMax);
    this.#outbox = new Outbox(options, this.#queue, delegate);
    this.#streams = new Streams(options, {
      localState: (join, caller) => ({
        join,
        nodes: caller ? this.#state.known(caller) : this.#state.all(),
        userState: delegate.localState(join),
      }),
      merge: (remote) => this.#merge(remote),
      message: (payload) => delegate.message(payload),
      isForUs: (ping) => this.#responder.isForUs(ping),
    });
    this.#prober = this.#newProber();
    this.#rounds = new GossipRounds(options.clock, config.gossipIntervalMs, () => this.#gossip());
    this.#responder = new Responder(options, this.#outbox, this.#prober, () => this.self);
  }

  /** Begins to listen, probe and gossip. */
  start(): void {
    const { transport, clock, random, config, meta = new Uint8Array() } = this.#options;
    const addr = addressBytes(this.#options.advertiseAddress);
    const port = this.#options.advertisePort;
    this.#perform(this.#state.start({ addr, port, meta, vsn: config.vsn }, clock.now()));
    transport.onPacket((packet, address, from) => this.#onPacket(packet, address, from));
    transport.onStream((stream, address) => {
      this.#streams.accept(stream, address);
    });
    // Jitter keeps nodes that started together from probing in lockstep.
    this.#timers.add(
      clock.after(random() * config.probeIntervalMs, () => {
        this.#timers.add(clock.every(config.probeIntervalMs, () => this.#prober.tick()));
      }),
    );
    this.#schedulePushPull(random());
  }

  /** The local node, as peers should see it. */
  get self(): KnownMember {
    const self = this.#state.get(this.#options.name);
    if (!self) throw new Error("memberlist is not started");
    return self;
  }

  /** Returns the node unless it is unknown, dead or has left. */
  live(name: string): KnownMember | undefined {
    const member = this.#state.get(name);
    return member && isLiveMember(member) ? member : undefined;
  }

  /** A ping outside the failure detection, for diagnostics. */
  ping(name: string, timeoutMs: number): Promise<boolean> {
    const target = this.live(name);
    if (!target) return Promise.resolve(false);
    const { promise, resolve } = Promise.withResolvers<boolean>();
    const cancel = this.#options.clock.after(timeoutMs, () => resolve(false));
    const seqNo = this.#prober.expect(timeoutMs, () => resolve(true));
    const { addr: sourceAddr, port: sourcePort, name: sourceNode } = this.self;
    this.#ping(target, { kind: "ping", seqNo, node: name, sourceAddr, sourcePort, sourceNode });
    return promise.finally(cancel);
  }

  /** Returns the alive and suspect nodes, including the local node. */
  members(): KnownMember[] {
    return this.#state.all().filter(isLiveMember);
  }

  /** Returns all known nodes, including dead ones that have not been reaped. */
  all(): KnownMember[] {
    return this.#state.all();
  }

  get queued(): number {
    return this.#queue.size;
  }

  get health(): number {
    return this.#awareness.score;
  }

  /** Call when the delegate has queued a broadcast. */
  resumeGossip(): void {
    this.#rounds.resume();
  }

  /** Sends a user message by packet; it may be lost. */
  sendPacket(to: KnownMember, payload: Uint8Array): void {
    this.#outbox.send(to, [userMessage(payload)]);
  }

  /** Runs a full state exchange (push/pull) with the node at this address. Rejects on failure. */
  pushPull(host: string, port: number, join: boolean): Promise<void> {
    return this.#streams.pushPull(host, port, join);
  }

  /** Sends a user message on a stream of its own. */
  sendStream(to: KnownMember, payload: Uint8Array): Promise<void> {
    return this.#streams.send(to, payload);
  }

  /** Broadcasts a leave message. Resolves once it has been gossiped, or after one second. */
  async leave(): Promise<void> {
    const { clock, config, random } = this.#options;
    const others = this.members().filter((member) => member.name !== this.#options.name);
    const actions = this.#state.leave(clock.now());
    if (others.length === 0) return;
    await new Promise<void>((resolve) => {
      const cancel = clock.after(config.leaveTimeoutMs, resolve);
      const done = () => {
        cancel();
        resolve();
      };
      for (const action of actions) {
        if (action.kind !== "broadcast") continue;
        const message = encodeMessage(action.message);
        for (const member of sample(others, random, FLOOD_NODES)) this.#outbox.send(member, [message]);
        this.#queue.push({ key: action.message.node, message, done });
        this.#rounds.resume();
      }
    });
  }

  /** Declares that a node has left. Only valid for a previous instance at the local node's own address. */
  dismiss(name: string): void {
    const member = this.live(name);
    if (!member) return;
    const { incarnation } = member;
    this.#perform(this.#state.dead({ kind: "dead", node: name, incarnation, from: name }, this.#options.clock.now()));
  }

  /** Stops all activity. The owner of the transport closes it. */
  close(): void {
    this.#closed = true;
    this.#outbox.close();
    this.#streams.close();
    this.#rounds.close();
    for (const cancel of this.#timers) cancel();
    this.#timers.clear();
    this.#cancelSuspicion();
    this.#cancelPushPull();
    this.#queue.clear();
  }

  #newProber(): Prober {
    const { config, clock, random, counters, log } = this.#options;
    return new Prober(
      {
        intervalMs: config.probeIntervalMs,
        timeoutMs: config.probeTimeoutMs,
        targets: config.probeTargets,
        indirectChecks: config.indirectChecks,
      },
      {
        clock,
        random,
        awareness: this.#awareness,
        self: () => this.self,
        members: () => this.#state.all(),
        ping: (target, ping) => this.#ping(target, ping),
        indirect: (through, request) => this.#outbox.sendTo(through.address, through.port, [encodeMessage(request)]),
        streamPing: (target, ping, timeoutMs) => this.#streams.ping(target, ping, timeoutMs),
        wrapped: () => this.#state.forget(config.gossipToDeadMs, clock.now()),
        failed: (target) => {
          if (this.#closed) return;
          counters.add("probeFailures");
          this.#perform(this.#state.probeFailed(target, clock.now()));
        },
        heardAgain: (target) => this.#delegate.heardAgain(target),
        onlyStream: (target) => {
          counters.add("udpBlocked");
          log.warn("gossip node responds on TCP but not on UDP; check whether a firewall blocks UDP", {
            node: target.address,
          });
        },
      },
    );
  }

  // Output: executing the state machine's actions, and sending messages.

  #perform(actions: readonly Action[]): void {
    for (const action of actions) {
      switch (action.kind) {
        case "broadcast":
          this.#queue.push({ key: action.message.node, message: encodeMessage(action.message) });
          break;
        case "changed":
          this.#options.log.debug("gossip node changed", {
            change: action.change,
            node: action.member.name,
            address: action.member.address,
          });
          if (action.member.name !== this.#options.name) this.#delegate.changed(action.change, action.member);
          break;
        case "accused":
          this.#options.counters.add("refutations");
          this.#awareness.apply(1);
          if (action.dead) this.#delegate.declaredDead();
          break;
        case "ignored":
          this.#options.counters.add(`ignored.${action.reason}`);
          break;
      }
    }
    if (actions.length === 0) return;
    this.#armSuspicion();
    this.#rounds.resume();
  }

  #armSuspicion(): void {
    this.#cancelSuspicion();
    const deadline = this.#state.nextDeadline();
    if (deadline === undefined || this.#closed) return;
    const { clock, config } = this.#options;
    const wait = Math.max(0, deadline - clock.now());
    this.#cancelSuspicion = afterPendingInput(clock, wait, config.probeTimeoutMs, () => {
      this.#perform(this.#state.tick(clock.now()));
      this.#armSuspicion();
    });
  }

  /** Runs one gossip round: sends queued broadcasts to a few random members. Returns whether it sent anything. */
  #gossip(): boolean {
    const { config, clock, random, name } = this.#options;
    const now = clock.now();
    const targets = this.#state
      .all()
      .filter(
        (member) => member.name !== name && (isLiveMember(member) || isFreshlyDead(member, now, config.gossipToDeadMs)),
      );
    let hasSent = false;
    for (const target of sample(targets, random, config.gossipNodes)) {
      if (!this.#outbox.gossip(target)) break;
      hasSent = true;
    }
    return hasSent;
  }

  #ping(target: KnownMember, ping: Ping): void {
    if (target.state === "alive") {
      this.#outbox.sendAlong(target.address, target.port, encodeMessage(ping));
      return;
    }
    // Piggyback the suspicion on the ping, so that the suspect can refute it immediately.
    const { incarnation } = target;
    const suspect = encodeMessage({ kind: "suspect", incarnation, node: target.name, from: this.#options.name });
    this.#outbox.send(target, [encodeMessage(ping), suspect]);
  }

  #schedulePushPull(factor = 1): void {
    const { clock, config } = this.#options;
    const wait = pushPullInterval(config.pushPullIntervalMs, this.#state.size) * factor;
    this.#cancelPushPull = clock.after(wait, () => {
      this.#schedulePushPull();
      const others = this.#state.all().filter((m) => m.state === "alive" && m.name !== this.#options.name);
      const [target] = sample(others, this.#options.random, 1);
      if (!target) return;
      this.pushPull(target.address, target.port, false).catch((error) => this.#streams.failed(error, target.address));
    });
  }

  // Input: decoding received packets and dispatching their messages.

  #onPacket(packet: Buffer, address: string, port: number): void {
    if (this.#closed) return;
    const { keyring, counters } = this.#options;
    counters.add("packets");
    decodePacket(
      keyring,
      packet,
      (message) => this.#onMessage(message, address, port),
      (reason) => counters.add(`dropped.${reason}`),
    );
  }

  #onMessage(bytes: Buffer, address: string, port: number): void {
    if (bytes[0] === messageType.user) {
      this.#delegate.message(bytes.subarray(1));
      return;
    }
    const message = decodeMessage(bytes);
    const now = this.#options.clock.now();
    switch (message?.kind) {
      case "ping":
        this.#responder.ping(message, address, port);
        break;
      case "indirectPing":
        this.#responder.indirectPing(message, address, port);
        break;
      case "ack":
        this.#prober.ack(message.seqNo);
        break;
      case "nack":
        this.#prober.nack(message.seqNo);
        break;
      case "alive":
        this.#perform(this.#state.alive(message, now));
        break;
      case "suspect":
        this.#perform(this.#state.suspect(message, now));
        break;
      case "dead":
        this.#perform(this.#state.dead(message, now));
        break;
      case "err":
      case undefined:
        this.#options.counters.add("dropped.unknownType");
        break;
    }
  }

  #merge(remote: PushPull): void {
    this.#perform(this.#state.merge(remote.nodes, this.#options.clock.now()));
    if (remote.userState.length > 0) this.#delegate.mergeState(Buffer.from(remote.userState));
  }
}

function isFreshlyDead(member: KnownMember, now: number, windowMs: number): boolean {
  return member.state === "dead" && now - member.changedAt < windowMs;
}

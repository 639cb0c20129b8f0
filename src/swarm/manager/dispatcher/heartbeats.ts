/** The sessions of nodes, and their heartbeat timers. `node-timeout.ts` decides when a node that misses heartbeats is down. */
import type { Clock } from "../../../base/time/clock.ts";
import { GrpcError, status } from "../../../base/grpc/grpc.ts";
import { swarmId } from "../../../base/id.ts";
import { SentLbAttachments } from "./lb-attachments.ts";
import type { TcpProbeResult } from "../../../base/net/tcp-probe.ts";
import { type NodeEvidence, nodeTimeoutMs, shortestTimeoutMs } from "./node-timeout.ts";

/** A node's next heartbeat is due within this many periods. */
const DUE_PERIODS = 1.1;
/** After this many periods every node that can reach this manager has sent a heartbeat since the silent one's was due. */
const OTHERS_HEARD_PERIODS = 2.6;
/** A timer that fires this late means that this process was stalled, and heartbeats may be waiting to be read. */
const STALL_MS = 500;
/** A node is overloaded while this many of its heartbeats within the window came more than `LATE_PERIODS` after the previous one. */
const LATE_BEATS = 3;
const LATE_WINDOW_MS = 120_000;
const LATE_PERIODS = 1.5;
/** This host's node is lost with this manager or not at all, and each beat is 2 ms of an idle daemon's time. */
export const OWN_PERIOD_MS = 5_000;
const RATE_LIMIT = 3;
const RATE_WINDOW_MS = 8_000;
const JITTER_MS = 500;

export interface AgentSession {
  readonly nodeId: string;
  readonly id: string;
  /** Aborted when another session takes its place or the node is lost. */
  readonly ended: AbortController;
  readonly balancers: SentLbAttachments;
}

export class Heartbeats {
  readonly #clock: Clock;
  readonly #periodMs: () => number;
  readonly #onLost: (nodeId: string, message: string) => void;
  readonly #isSilent: (nodeId: string) => boolean | undefined;
  readonly #knock: ((nodeId: string) => Promise<TcpProbeResult>) | undefined;
  readonly #ownId: string | undefined;
  /** When each of the other hosts' nodes was last heard. */
  readonly #heard = new Map<string, number>();
  /** When each node's latest late heartbeats arrived. */
  readonly #lateBeats = new Map<string, number[]>();
  readonly #sessions = new Map<string, AgentSession>();
  readonly #timers = new Map<string, () => void>();
  readonly #registrations = new Map<string, number[]>();
  /** How many calls of a node wait for this manager. */
  readonly #excused = new Map<string, number>();

  /** `isSilent`: gossip's opinion of a node; undefined where it has none. `knock`: asks its host's kernel. `ownId`: this host's node. */
  constructor(
    clock: Clock,
    periodMs: () => number,
    onLost: (nodeId: string, message: string) => void,
    isSilent: (nodeId: string) => boolean | undefined = () => undefined,
    knock?: (nodeId: string) => Promise<TcpProbeResult>,
    ownId?: string,
  ) {
    this.#clock = clock;
    this.#periodMs = periodMs;
    this.#onLost = onLost;
    this.#isSilent = isSilent;
    this.#knock = knock;
    this.#ownId = ownId;
  }

  /** The node was known before this manager started: give it time to find us. */
  expect(nodeId: string): void {
    this.#arm(nodeId);
  }

  /** A new session, which ends the node's former one. Throws UNAVAILABLE past three in eight seconds. */
  register(nodeId: string): AgentSession {
    const now = this.#clock.steady();
    const recent = (this.#registrations.get(nodeId) ?? []).filter((at) => now - at < RATE_WINDOW_MS);
    if (recent.length >= RATE_LIMIT) {
      throw new GrpcError(status.UNAVAILABLE, `node ${nodeId} exceeded rate limit count of registrations`);
    }
    this.#registrations.set(nodeId, [...recent, now]);
    this.#sessions.get(nodeId)?.ended.abort(new GrpcError(status.INVALID_ARGUMENT, "session invalid"));
    const session = { nodeId, id: swarmId(), ended: new AbortController(), balancers: new SentLbAttachments() };
    this.#sessions.set(nodeId, session);
    this.#arm(nodeId);
    return session;
  }

  /** The node's session with this id; throws as the protocol wants. */
  check(nodeId: string, sessionId: string): AgentSession {
    const session = this.#sessions.get(nodeId);
    if (!session) throw new GrpcError(status.NOT_FOUND, "node not registered");
    if (session.id !== sessionId) throw new GrpcError(status.INVALID_ARGUMENT, "session invalid");
    return session;
  }

  find(nodeId: string, sessionId: string): AgentSession | undefined {
    const session = this.#sessions.get(nodeId);
    return session && session.id === sessionId ? session : undefined;
  }

  /** A beat; returns after how many milliseconds the next one is wanted. */
  beat(nodeId: string, sessionId: string): number {
    this.check(nodeId, sessionId);
    const period = this.#periodOf(nodeId);
    const now = this.#clock.steady();
    if (now - (this.#heard.get(nodeId) ?? now) > period * LATE_PERIODS) {
      this.#lateBeats.set(nodeId, [...(this.#lateBeats.get(nodeId) ?? []), now].slice(-LATE_BEATS));
    }
    this.#arm(nodeId);
    return period + (Math.random() * 2 - 1) * Math.min(JITTER_MS, period / 10);
  }

  /** A node cannot beat before it is told its session. While that waits for a slow store, its silence does not count. */
  async excuse(nodeId: string, until: Promise<void>): Promise<void> {
    this.#excused.set(nodeId, (this.#excused.get(nodeId) ?? 0) + 1);
    try {
      await until;
    } finally {
      const left = (this.#excused.get(nodeId) ?? 1) - 1;
      if (left > 0) this.#excused.set(nodeId, left);
      else this.#excused.delete(nodeId);
      if (this.#sessions.has(nodeId)) this.#arm(nodeId);
    }
  }

  /** Ends the node's session, if it has one. */
  forget(nodeId: string, reason: GrpcError): void {
    this.#timers.get(nodeId)?.();
    this.#timers.delete(nodeId);
    this.#registrations.delete(nodeId);
    this.#heard.delete(nodeId);
    this.#lateBeats.delete(nodeId);
    this.#sessions.get(nodeId)?.ended.abort(reason);
    this.#sessions.delete(nodeId);
  }

  get sessions(): AgentSession[] {
    return [...this.#sessions.values()];
  }

  close(reason: GrpcError): void {
    for (const nodeId of new Set([...this.#sessions.keys(), ...this.#timers.keys()])) this.forget(nodeId, reason);
  }

  #periodOf(nodeId: string): number {
    return Math.max(this.#periodMs(), nodeId === this.#ownId ? OWN_PERIOD_MS : 0);
  }

  /** One alone proves nothing either way. */
  #areMostSilent(since: number): boolean {
    let silent = 0;
    for (const at of this.#heard.values()) if (at <= since) silent++;
    return silent > 1 && 2 * silent > this.#heard.size;
  }

  #isOverloaded(nodeId: string): boolean {
    const oldest = this.#lateBeats.get(nodeId)?.at(-LATE_BEATS);
    return oldest !== undefined && this.#clock.steady() - oldest < LATE_WINDOW_MS;
  }

  /** Restarts the node's timer. Once its heartbeat is overdue, the evidence is collected several times per period. */
  #arm(nodeId: string): void {
    const periodMs = this.#periodOf(nodeId);
    let since = this.#clock.steady();
    if (nodeId !== this.#ownId) this.#heard.set(nodeId, since);
    const silentMs = () => this.#clock.steady() - since;
    const evidence: { -readonly [K in keyof NodeEvidence]: NodeEvidence[K] } = {
      periodMs,
      isUnregistered: !this.#sessions.has(nodeId),
      isSuspected: undefined,
      probe: undefined,
      isOverloaded: this.#isOverloaded(nodeId),
      isOwnViewUnreliable: false,
    };
    const schedule = (inMs: number) => {
      this.#timers.get(nodeId)?.();
      const due = this.#clock.steady() + inMs;
      this.#timers.set(
        nodeId,
        this.#clock.after(inMs, () => void check(this.#clock.steady() - due)),
      );
    };
    const check = async (lateMs: number) => {
      if (lateMs > STALL_MS) {
        since += lateMs;
        evidence.isOwnViewUnreliable = true;
      }
      const isAmongMost = this.#areMostSilent(since + periodMs * DUE_PERIODS);
      evidence.isOwnViewUnreliable ||= isAmongMost && silentMs() >= periodMs * OTHERS_HEARD_PERIODS;
      evidence.isSuspected = this.#isSilent(nodeId);
      if (this.#knock && silentMs() >= nodeTimeoutMs(evidence)) {
        const timer = this.#timers.get(nodeId);
        evidence.probe = await this.#knock(nodeId);
        // A heartbeat arrived meanwhile, or the node was removed.
        if (this.#timers.get(nodeId) !== timer) return;
      }
      const leftMs = nodeTimeoutMs(evidence) - silentMs();
      if (leftMs > 0) schedule(Math.min(leftMs, periodMs / 4));
      else if (this.#knock && isAmongMost && !evidence.isOwnViewUnreliable) schedule(periodMs / 10);
      else this.#expire(nodeId, evidence);
    };
    schedule(shortestTimeoutMs(evidence));
  }

  #expire(nodeId: string, { isUnregistered }: NodeEvidence): void {
    if (this.#excused.has(nodeId)) return;
    this.forget(nodeId, new GrpcError(status.NOT_FOUND, "node not registered"));
    this.#onLost(nodeId, isUnregistered ? 'heartbeat failure for node in "unknown" state' : "heartbeat failure");
  }
}

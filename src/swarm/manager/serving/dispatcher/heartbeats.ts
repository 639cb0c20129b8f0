/**
 * The sessions of nodes, and their heartbeat timers. `node-timeout.ts` decides when a node that misses heartbeats is
 * down.
 */
import type { Clock } from "../../../../base/time/clock.ts";
import { GrpcError, status } from "../../../../base/grpc/grpc.ts";
import { swarmId } from "../../../../base/id.ts";
import { SentLbAttachments } from "./lb-attachments.ts";
import type { TcpProbeResult } from "../../../../base/net/tcp-probe.ts";
import { type NodeEvidence, nodeTimeoutMs, returnWindowMs, shortestTimeoutMs } from "./node-timeout.ts";

/** A node's next heartbeat is due within this many periods. */
const DUE_PERIODS = 1.1;
/**
 * After this many periods, every node that can reach this manager has sent a heartbeat since the missed one was due.
 */
const OTHERS_HEARD_PERIODS = 2.6;
/** A timer that fires this late means that this process was stalled, and heartbeats may be waiting to be read. */
const STALL_MS = 500;
/**
 * A node is overloaded while this many of its heartbeats within the window came more than `LATE_PERIODS` after the
 * previous one.
 */
const LATE_BEATS = 3;
const LATE_WINDOW_MS = 120_000;
const LATE_PERIODS = 1.5;
/** The local node fails only together with this manager, and each heartbeat costs an idle daemon 2 ms of CPU time. */
export const OWN_PERIOD_MS = 5_000;
const RATE_LIMIT = 3;
const RATE_WINDOW_MS = 8_000;
const JITTER_MS = 500;

export interface AgentSession {
  readonly nodeId: string;
  readonly id: string;
  /** Aborted when another session replaces this one or the node is lost. */
  readonly ended: AbortController;
  readonly balancers: SentLbAttachments;
}

export class Heartbeats {
  readonly #clock: Clock;
  readonly #periodMs: () => number;
  readonly #onLost: (nodeId: string, message: string, returnWindowMs: number) => void;
  readonly #isSilent: (nodeId: string) => boolean | undefined;
  readonly #probe: ((nodeId: string) => Promise<TcpProbeResult>) | undefined;
  readonly #ownId: string | undefined;
  /** The time of each remote node's last heartbeat. */
  readonly #lastSeen = new Map<string, number>();
  /** When each node's latest late heartbeats arrived. */
  readonly #lateBeats = new Map<string, number[]>();
  readonly #sessions = new Map<string, AgentSession>();
  readonly #timers = new Map<string, () => void>();
  readonly #registrations = new Map<string, number[]>();
  /** The number of each node's calls that are blocked on this manager. */
  readonly #excused = new Map<string, number>();

  /**
   * `isSilent` returns whether gossip suspects a node, or undefined if it does not know it. `probe` sends a TCP probe
   * to its host. `ownId` is the local node.
   */
  constructor(
    clock: Clock,
    periodMs: () => number,
    onLost: (nodeId: string, message: string, returnWindowMs: number) => void,
    isSilent: (nodeId: string) => boolean | undefined = () => undefined,
    probe?: (nodeId: string) => Promise<TcpProbeResult>,
    ownId?: string,
  ) {
    this.#clock = clock;
    this.#periodMs = periodMs;
    this.#onLost = onLost;
    this.#isSilent = isSilent;
    this.#probe = probe;
    this.#ownId = ownId;
  }

  /** Gives a node that was known before this manager started time to reconnect. */
  expect(nodeId: string): void {
    this.#arm(nodeId);
  }

  /**
   * Opens a new session and invalidates the node's previous one. Throws UNAVAILABLE after three within eight seconds.
   */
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

  /** Returns the node's session with this id, or throws SwarmKit's error. */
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

  /** Records a heartbeat. Returns the milliseconds until the next one, with jitter. */
  beat(nodeId: string, sessionId: string): number {
    this.check(nodeId, sessionId);
    const period = this.#periodOf(nodeId);
    const now = this.#clock.steady();
    if (now - (this.#lastSeen.get(nodeId) ?? now) > period * LATE_PERIODS) {
      this.#lateBeats.set(nodeId, [...(this.#lateBeats.get(nodeId) ?? []), now].slice(-LATE_BEATS));
    }
    this.#arm(nodeId);
    return period + (Math.random() * 2 - 1) * Math.min(JITTER_MS, period / 10);
  }

  /**
   * Suspends the node's timeout until `until` settles. A node cannot send heartbeats while its session is waiting for a
   * slow store.
   */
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

  /** Closes the node's session, if any, and cancels its timer. */
  forget(nodeId: string, reason: GrpcError): void {
    this.#timers.get(nodeId)?.();
    this.#timers.delete(nodeId);
    this.#registrations.delete(nodeId);
    this.#lastSeen.delete(nodeId);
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

  /** Whether most nodes have missed a heartbeat. A single node is not enough evidence. */
  #areMostSilent(since: number): boolean {
    let silent = 0;
    for (const at of this.#lastSeen.values()) if (at <= since) silent++;
    return silent > 1 && 2 * silent > this.#lastSeen.size;
  }

  #isOverloaded(nodeId: string): boolean {
    const oldest = this.#lateBeats.get(nodeId)?.at(-LATE_BEATS);
    return oldest !== undefined && this.#clock.steady() - oldest < LATE_WINDOW_MS;
  }

  /** Restarts the node's timer. Once its heartbeat is overdue, the evidence is collected several times per period. */
  #arm(nodeId: string): void {
    const periodMs = this.#periodOf(nodeId);
    let since = this.#clock.steady();
    if (nodeId !== this.#ownId) this.#lastSeen.set(nodeId, since);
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
      // Read the clock once for both the probe and the expiry, or a timeout that ends in between would skip the probe.
      let leftMs = nodeTimeoutMs(evidence) - silentMs();
      if (this.#probe && leftMs <= 0) {
        const timer = this.#timers.get(nodeId);
        evidence.probe = await this.#probe(nodeId);
        // A heartbeat arrived meanwhile, or the node was removed.
        if (this.#timers.get(nodeId) !== timer) return;
        leftMs = nodeTimeoutMs(evidence) - silentMs();
      }
      if (leftMs > 0) schedule(Math.min(leftMs, periodMs / 4));
      else if (this.#probe && isAmongMost && !evidence.isOwnViewUnreliable) schedule(periodMs / 10);
      else this.#expire(nodeId, evidence, silentMs());
    };
    schedule(shortestTimeoutMs(evidence));
  }

  #expire(nodeId: string, evidence: NodeEvidence, silentMs: number): void {
    if (this.#excused.has(nodeId)) return;
    this.forget(nodeId, new GrpcError(status.NOT_FOUND, "node not registered"));
    const message = evidence.isUnregistered ? 'heartbeat failure for node in "unknown" state' : "heartbeat failure";
    this.#onLost(nodeId, message, returnWindowMs(evidence, silentMs));
  }
}

/**
 * Which nodes have a session, and since when they were silent. A node that does not beat for three periods is lost.
 * Gossip gives a second opinion where it has one: two signals are enough after two periods; while gossip hears the
 * node, it has as long as with Docker. As long has one whose host says that only the engine is away (`knock.ts`), and
 * a little longer than two periods one whose engine stands still. Where most nodes fall silent together, it is rather this
 * manager that is cut off: they have as long as with Docker, too.
 */
import type { Clock } from "../../../base/clock.ts";
import { GrpcError, status } from "../../../base/grpc.ts";
import { swarmId } from "../../../base/id.ts";
import { ToldBalancers } from "./balancers.ts";
import type { KnockAnswer } from "./knock.ts";

/** Periods of silence. */
const GRACE = 3;
const GRACE_SUSPECTED = 2;
/** More for an engine that stands still, as one does on a busy host. One that is frozen is to be replaced within five seconds. */
const GRACE_STILL = 1.5;
/** A node's next beat is due within so many periods. */
const DUE = 1.1;
/** By then others have beaten since its beat was due, if they can be heard. */
const GRACE_OTHERS = 2.6;
/** Nodes may need longer to find us after this manager started. */
const GRACE_UNKNOWN = 6;
/** Docker's period times three: shorter periods do not make a busy host that gossip hears a lost one. */
const LEAST_GRACE_MS = 15_000;
/** A check that comes so late finds this process stalled, with beats that wait to be read. */
const STALL_MS = 500;
/** This host's node is lost with this manager or not at all, and each beat is 2 ms of an idle daemon's time. */
const OWN_PERIOD_MS = 5_000;
const RATE_LIMIT = 3;
const RATE_WINDOW_MS = 8_000;
const JITTER_MS = 500;

export interface AgentSession {
  readonly nodeId: string;
  readonly id: string;
  /** Aborted when another session takes its place or the node is lost. */
  readonly ended: AbortController;
  readonly balancers: ToldBalancers;
}

export class Heartbeats {
  readonly #clock: Clock;
  readonly #periodMs: () => number;
  readonly #onLost: (nodeId: string, message: string) => void;
  readonly #isSilent: (nodeId: string) => boolean | undefined;
  readonly #knock: ((nodeId: string) => Promise<KnockAnswer>) | undefined;
  readonly #ownId: string | undefined;
  /** When each of the other hosts' nodes was last heard. */
  readonly #heard = new Map<string, number>();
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
    knock?: (nodeId: string) => Promise<KnockAnswer>,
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
    this.#arm(nodeId, GRACE_UNKNOWN, 'heartbeat failure for node in "unknown" state');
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
    const session = { nodeId, id: swarmId(), ended: new AbortController(), balancers: new ToldBalancers() };
    this.#sessions.set(nodeId, session);
    this.#arm(nodeId, GRACE, "heartbeat failure");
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
    this.#arm(nodeId, GRACE, "heartbeat failure");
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
      if (this.#sessions.has(nodeId)) this.#arm(nodeId, GRACE, "heartbeat failure");
    }
  }

  /** Ends the node's session, if it has one. */
  forget(nodeId: string, reason: GrpcError): void {
    this.#timers.get(nodeId)?.();
    this.#timers.delete(nodeId);
    this.#registrations.delete(nodeId);
    this.#heard.delete(nodeId);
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

  #arm(nodeId: string, periods: number, message: string): void {
    const period = this.#periodOf(nodeId);
    let since = this.#clock.steady();
    if (nodeId !== this.#ownId) this.#heard.set(nodeId, since);
    let isWayAtFault = false;
    let wasUnreachable = false;
    const grace = periods === GRACE ? period * periods : Math.max(period * periods, LEAST_GRACE_MS);
    const graceSuspected = period * (periods - GRACE + GRACE_SUSPECTED);
    const graceHeard = Math.max(grace, LEAST_GRACE_MS);
    const graceAfter: Record<KnockAnswer, number> = {
      refused: graceHeard,
      accepted: Math.min(graceSuspected + period * GRACE_STILL, graceHeard),
      nothing: 0,
    };
    const lose = () => {
      if (this.#excused.has(nodeId)) return;
      this.forget(nodeId, new GrpcError(status.NOT_FOUND, "node not registered"));
      this.#onLost(nodeId, message);
    };
    const look = (inMs: number) => {
      this.#timers.get(nodeId)?.();
      const due = this.#clock.steady() + inMs;
      const cancel = this.#clock.after(inMs, () => {
        const now = this.#clock.steady();
        if (now - due > STALL_MS) since += now - due;
        const silent = this.#isSilent(nodeId);
        const isAmongMost = this.#areMostSilent(since + period * DUE);
        isWayAtFault ||= isAmongMost && now - since >= period * GRACE_OTHERS;
        const limit = isWayAtFault || silent === false ? graceHeard : silent ? graceSuspected : grace;
        if (now - since < limit) return look(Math.min(since + limit - now, period / 4));
        if (!this.#knock || now - since >= graceHeard) return lose();
        void this.#knock(nodeId).then((answer) => {
          // It may have been heard, or forgotten, meanwhile.
          if (this.#timers.get(nodeId) !== cancel) return;
          // The way is back: its beat waits for TCP's next attempt.
          isWayAtFault ||= wasUnreachable && answer !== "nothing";
          wasUnreachable = answer === "nothing";
          const left = since + graceAfter[answer] - this.#clock.steady();
          if (isAmongMost || isWayAtFault) look(period / 10);
          else if (left > 0) look(Math.min(left, period));
          else lose();
        });
      });
      this.#timers.set(nodeId, cancel);
    };
    look(graceSuspected);
  }
}

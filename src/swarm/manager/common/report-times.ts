/**
 * Tracks up to what time each node's task statuses are current. A task stays RUNNING in the store while its daemon is
 * stalled, restarting or partitioned, so only a heartbeat shows that no failure was left unreported.
 *
 * The response to a heartbeat sets the time of the next one, also on a Docker node. So a heartbeat is requested just
 * before each time of interest, and a responding node causes no wait.
 */
import { minOf } from "../../../base/collections/list.ts";
import type { Clock } from "../../../base/time/clock.ts";
import { TASK_REPORT_MS } from "./defaults.ts";

/** A heartbeat counts for this long after its arrival. */
const VALID_MS = 500;
/** A heartbeat is requested this long before it is needed. This is also the shortest interval between two. */
const LEAD_MS = 400;
/** A heartbeat that is this late may have overtaken the reports that the same stall has delayed. */
const LATE_MS = 400;
const CATCH_UP_MS = 1_000;

/**
 * Whether the store has what happened on a node between two monotonic times. Asking before `until` arranges for the
 * answer to be known by then.
 */
export type HasReported = (nodeId: string, since: number, until: number) => boolean;

interface SessionTimes {
  readonly openedAt: number;
  lastBeatAt: number;
  nextBeatAt: number;
  reportedUntil: number;
  /** The local agent is part of this process, and its heartbeats are rare. It is current until one is overdue. */
  trustedUntil: number;
  /** Resolves when the node's latest report is in the store. */
  stored: Promise<unknown>;
  readonly awaited: Set<number>;
}

export class ReportTimes {
  readonly #clock: Clock;
  readonly #ownId: string;
  readonly #sessions = new Map<string, SessionTimes>();

  constructor(clock: Clock, ownId: string) {
    this.#clock = clock;
    this.#ownId = ownId;
  }

  open(nodeId: string): void {
    const now = this.#clock.steady();
    this.#sessions.set(nodeId, {
      openedAt: now,
      lastBeatAt: now,
      nextBeatAt: now,
      reportedUntil: now,
      trustedUntil: now,
      stored: Promise.resolve(),
      awaited: this.#sessions.get(nodeId)?.awaited ?? new Set(),
    });
  }

  forget(nodeId: string): void {
    this.#sessions.delete(nodeId);
  }

  recordReport(nodeId: string, stored: Promise<unknown>): void {
    const session = this.#sessions.get(nodeId);
    if (session) session.stored = stored;
  }

  /** Records a heartbeat. Returns the milliseconds until the next one, at most `periodMs`. */
  beat(nodeId: string, periodMs: number): number {
    const session = this.#sessions.get(nodeId);
    if (!session) return periodMs;
    const now = this.#clock.steady();
    const isLate = now > session.nextBeatAt + LATE_MS;
    const validUntil = (isLate ? session.lastBeatAt : now) + VALID_MS;
    for (const at of session.awaited) if (at <= validUntil) session.awaited.delete(at);
    const neededInMs = minOf(session.awaited) - LEAD_MS - now;
    const intervalMs = Math.min(periodMs, Math.max(neededInMs, isLate ? CATCH_UP_MS : LEAD_MS));
    session.lastBeatAt = now;
    session.nextBeatAt = now + intervalMs;
    void session.stored.then(() => {
      session.reportedUntil = Math.max(session.reportedUntil, validUntil);
      if (nodeId === this.#ownId && !isLate) session.trustedUntil = now + intervalMs;
    });
    return intervalMs;
  }

  readonly hasReported: HasReported = (nodeId, since, until) => {
    const session = this.#sessions.get(nodeId);
    if (!session) return false;
    const needed = session.openedAt > since ? Math.max(until, session.openedAt + TASK_REPORT_MS) : until;
    const isReported = needed <= Math.max(session.reportedUntil, since + VALID_MS);
    if (!isReported) session.awaited.add(needed);
    const now = this.#clock.steady();
    return needed <= now && (isReported || now < session.trustedUntil);
  };
}

/** The messages that wait for delivery, and when each receiver is tried next. Pure. */
import { backoffDelay } from "../../base/time/backoff.ts";
import type { AlertDelivery, AlertMessage, AlertReceiver, AlertState } from "../../swarm/alert-records.ts";
import { messageWith } from "./messages.ts";
import { postedReports } from "./tracker.ts";

export const MONITOR_PING_MS = 60_000;
/** A message that a receiver has not accepted within this time is dropped. */
const GIVE_UP_MS = 3_600_000;
const retryBackoff = { firstMs: 10_000, maxMs: 300_000 };
const MAX_QUEUED = 20;

export const noFailures: AlertDelivery = { failures: 0, error: "", waitMs: 0 };

export interface DeliveryFailure {
  /** Never contains the URL, or anything from the response but its status. */
  readonly error: string;
  readonly retryAfterMs?: number;
}

/** Lets time pass, and queues `message`. A new receiver first gets the problems that were posted before it was added. */
export function advanceOutbox(
  before: AlertState,
  receivers: readonly AlertReceiver[],
  message: AlertMessage | undefined,
  elapsedMs: number,
): Pick<AlertState, "outbox" | "deliveries"> {
  const ids = receivers.filter(({ format }) => format !== "heartbeat").map(({ id }) => id);
  const open = postedReports(before.problems);
  const outbox = [
    ...before.outbox.map((queued) => ({
      ...queued,
      to: queued.to.filter((id) => ids.includes(id)),
      ageMs: queued.ageMs + elapsedMs,
    })),
    { message: messageWith(open, []), to: ids.filter((id) => open.length > 0 && !before.deliveries[id]), ageMs: 0 },
    ...(message ? [{ message, to: ids, ageMs: 0 }] : []),
  ];
  const deliveries = receivers.map(({ id }) => {
    const last = before.deliveries[id] ?? noFailures;
    return [id, { ...last, waitMs: Math.max(0, last.waitMs - elapsedMs) }] as const;
  });
  return {
    outbox: outbox.filter(({ to, ageMs }) => to.length > 0 && ageMs < GIVE_UP_MS).slice(-MAX_QUEUED),
    deliveries: Object.fromEntries(deliveries),
  };
}

/** The message to send to a receiver now. Each receiver gets its messages in order. */
export const nextMessage = ({ outbox, deliveries }: AlertState, id: string): AlertMessage | undefined =>
  deliveries[id]?.waitMs ? undefined : outbox.find(({ to }) => to.includes(id))?.message;

/** Records an attempt to deliver `message`, or a heartbeat if there is none. */
export function withAttempt(
  state: AlertState,
  id: string,
  message: AlertMessage | undefined,
  failure: DeliveryFailure | undefined,
): AlertState {
  if (failure) {
    const failures = (state.deliveries[id]?.failures ?? 0) + 1;
    const backoffMs = backoffDelay(retryBackoff, failures - 1);
    const waitMs = message ? Math.min(Math.max(backoffMs, failure.retryAfterMs ?? 0), GIVE_UP_MS) : 0;
    return { ...state, deliveries: { ...state.deliveries, [id]: { failures, error: failure.error, waitMs } } };
  }
  const outbox = state.outbox
    .map((queued) => (queued.message === message ? { ...queued, to: queued.to.filter((to) => to !== id) } : queued))
    .filter(({ to }) => to.length > 0);
  return { ...state, outbox, deliveries: { ...state.deliveries, [id]: noFailures } };
}

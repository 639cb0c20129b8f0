/** The leader's loop of `skein alerts`: it observes the problems, stores its progress, and sends what is due. */
import { isDeepStrictEqual } from "node:util";
import { orAbort } from "../../base/async.ts";
import type { Logger } from "../../base/log.ts";
import { type Clock, timeLimit } from "../../base/time/clock.ts";
import {
  ALERT_STATE,
  type AlertMessage,
  type AlertReceiver,
  type AlertState,
  alertReceivers,
  encodeAlertRecord,
  storedAlertState,
} from "../../swarm/alert-records.ts";
import type { ControlApi } from "../../swarm/types.ts";
import { testMessage } from "./messages.ts";
import { advanceOutbox, type DeliveryFailure, MONITOR_PING_MS, nextMessage, withAttempt } from "./outbox.ts";
import { type AlertInputs, trackProblems } from "./tracker.ts";

/** A receiver gets at most one message in each round, which is within the rate limits of Slack, Discord and ntfy. */
const ROUND_MS = 5_000;
/** Mere progress of time is stored this often, so an election delays a message by at most this much. */
const SAVE_MS = 30_000;
const STORE_TIMEOUT_MS = 5_000;

export interface AlerterOptions {
  readonly clock: Clock;
  readonly log: Logger;
  /** Returns the control API while this node is the leader. */
  readonly leader: () => ControlApi | undefined;
  readonly observe: (control: ControlApi) => Promise<AlertInputs>;
  readonly send: (receiver: AlertReceiver, message: AlertMessage) => Promise<DeliveryFailure | undefined>;
}

/** The state in the leader's memory, and the stored state that it continues. */
interface Term {
  state: AlertState;
  saved: AlertState;
  version: bigint;
  savedAt: number;
  observedAt: number;
}

const withoutTimes = (state: AlertState) => JSON.stringify(state, (key, value) => (key.endsWith("Ms") ? 0 : value));

export function startAlerter({ clock, log, leader, observe, send }: AlerterOptions): Disposable {
  let term: Term | undefined;
  let beatAt = Number.NEGATIVE_INFINITY;
  let isBusy = false;
  let isStopped = false;

  /** A failure stops no message, because a store that cannot be written is itself a reason for one. */
  async function save(control: ControlApi, current: Term): Promise<void> {
    const { state, saved, savedAt } = current;
    if (isDeepStrictEqual(state, saved)) return;
    if (withoutTimes(state) === withoutTimes(saved) && clock.steady() - savedAt < SAVE_MS) return;
    using limit = timeLimit(clock, STORE_TIMEOUT_MS);
    try {
      await orAbort(control.putInternalSecret(ALERT_STATE, encodeAlertRecord(state), current.version), limit.signal);
      Object.assign(current, { saved: state, version: storedAlertState(control).version, savedAt: clock.steady() });
    } catch (error) {
      log.debug("failed to store the state of the alerts; an election may repeat a message", { error });
    }
  }

  async function round(control: ControlApi, receivers: readonly AlertReceiver[]): Promise<void> {
    const inputs = await observe(control);
    const now = clock.steady();
    const { state, version } = storedAlertState(control);
    if (term?.version !== version) term = { state, saved: state, version, savedAt: now, observedAt: now };
    const current = term;
    // Nothing was observed during a stall, so most of it does not count.
    const elapsedMs = Math.round(Math.min(now - current.observedAt, SAVE_MS));
    const { message, ...tracking } = trackProblems(current.state, inputs, elapsedMs);
    current.state = { ...tracking, ...advanceOutbox(current.state, receivers, message, elapsedMs) };
    current.observedAt = now;
    await save(control, current);

    const isBeatDue = now - beatAt > MONITOR_PING_MS - ROUND_MS / 2;
    const attempts = receivers.flatMap((receiver) => {
      const next = nextMessage(current.state, receiver.id);
      return next || (isBeatDue && receiver.format === "heartbeat") ? { receiver, next } : [];
    });
    if (attempts.length === 0 || isStopped || !leader()) return;
    if (isBeatDue) beatAt = now;
    await Promise.all(
      attempts.map(async ({ receiver, next }) => {
        const failure = await send(receiver, next ?? testMessage);
        if (failure) log.warn("failed to deliver an alert", { receiver: receiver.id, error: failure.error });
        current.state = withAttempt(current.state, receiver.id, next, failure);
      }),
    );
    await save(control, current);
  }

  const cancel = clock.every(ROUND_MS, async () => {
    if (isBusy) return;
    isBusy = true;
    try {
      const control = leader();
      const receivers = control ? alertReceivers(control) : [];
      if (control && receivers.length > 0) await round(control, receivers);
      else term = undefined;
    } catch (error) {
      log.warn("failed to check for alerts; the check is repeated", { error });
    } finally {
      isBusy = false;
    }
  });
  return {
    [Symbol.dispose]() {
      isStopped = true;
      cancel();
    },
  };
}

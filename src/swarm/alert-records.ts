/**
 * What `skein alerts` stores: one internal secret for each receiver, and one for the leader's progress. Both are JSON.
 * Times are durations, so the managers' clocks need not agree.
 */
import * as z from "zod";
import type { ControlApi } from "./types.ts";

export const RECEIVER_PREFIX = "alerts/receivers/";
export const ALERT_STATE = "alerts/state";

export const messageFormats = ["json", "slack", "discord", "ntfy"] as const;

const receiver = z.object({ id: z.string(), format: z.enum([...messageFormats, "heartbeat"]), url: z.url() });
export type AlertReceiver = z.infer<typeof receiver>;

/** A problem as a message reports it. Its texts are already redacted. */
const report = z.object({
  code: z.string(),
  level: z.enum(["bad", "warn"]),
  kind: z.string(),
  name: z.string(),
  what: z.string(),
  why: z.string().optional(),
  remedy: z.string().optional(),
  /** The name of the node or service whose problem causes this one. */
  causedBy: z.string().optional(),
});
export type AlertReport = z.infer<typeof report>;

/** `omitted` counts the problems for which the two lists had no room. */
const message = z.object({ problems: z.array(report), ended: z.array(report), omitted: z.number() });
export type AlertMessage = z.infer<typeof message>;

const tracked = z.object({
  key: z.string(),
  /** The node whose own list has the problem. */
  reporter: z.string().optional(),
  lastedMs: z.number(),
  absentMs: z.number(),
  progress: z.number().optional(),
  /** Set once the problem has been posted. */
  posted: report.optional(),
});
export type TrackedProblem = z.infer<typeof tracked>;

const delivery = z.object({
  /** The consecutive failed attempts, and the error of the last one. */
  failures: z.number(),
  error: z.string(),
  /** The time until the next attempt. */
  waitMs: z.number(),
});
export type AlertDelivery = z.infer<typeof delivery>;

const state = z.object({
  problems: z.array(tracked),
  /** How long the next message has waited for further problems. */
  heldMs: z.number(),
  /** Oldest first. `to` has the IDs of the receivers that have yet to accept the message. */
  outbox: z.array(z.object({ message, to: z.array(z.string()), ageMs: z.number() })),
  deliveries: z.record(z.string(), delivery),
});
export type AlertState = z.infer<typeof state>;

export const noAlerts: AlertState = { problems: [], heldMs: 0, outbox: [], deliveries: {} };

export const encodeAlertRecord = (record: AlertReceiver | AlertState): Uint8Array =>
  Buffer.from(JSON.stringify(record));

const decode = <T>(schema: z.ZodType<T>, data: Uint8Array): T | undefined =>
  schema.safeParse(JSON.parse(Buffer.from(data).toString())).data;

type Secrets = Pick<ControlApi, "internalSecrets">;

/** Leaves out a receiver whose format only a later version knows. */
export const alertReceivers = (control: Secrets): AlertReceiver[] =>
  control.internalSecrets(RECEIVER_PREFIX).flatMap(({ data }) => decode(receiver, data) ?? []);

/** `version` is 0 if nothing is stored. */
export function storedAlertState(control: Secrets): { state: AlertState; version: bigint } {
  const [stored] = control.internalSecrets(ALERT_STATE);
  return { state: (stored && decode(state, stored.data)) ?? noAlerts, version: stored?.version ?? 0n };
}

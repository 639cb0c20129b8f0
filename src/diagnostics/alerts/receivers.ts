/** Adds, lists, tests and removes the receivers of `skein alerts`. No result or error contains more of a URL than its host. */
import { conflict, invalid, notFound } from "../../base/errors.ts";
import { shortId, swarmId } from "../../base/id.ts";
import {
  ALERT_STATE,
  type AlertReceiver,
  alertReceivers,
  encodeAlertRecord,
  messageFormats,
  RECEIVER_PREFIX,
  storedAlertState,
} from "../../swarm/alert-records.ts";
import type { ControlApi } from "../../swarm/types.ts";
import type { AlerterOptions } from "./alerter.ts";
import { ntfyTopic, testMessage } from "./messages.ts";
import { noFailures } from "./outbox.ts";
import type { AlertReceiverView, AlertTest } from "./types.ts";

const MAX_RECEIVERS = 16;
const MAX_URL_LENGTH = 4_096;

const formatsByHost: Readonly<Record<string, string>> = {
  "hooks.slack.com": "slack",
  "discord.com": "discord",
  "discordapp.com": "discord",
  "ntfy.sh": "ntfy",
};

export function listReceivers(control: ControlApi): AlertReceiverView[] {
  const { outbox, deliveries } = storedAlertState(control).state;
  return alertReceivers(control).map(({ id, format, url }) => {
    const { failures, error } = deliveries[id] ?? noFailures;
    const queued = outbox.filter(({ to }) => to.includes(id)).length;
    return { id, format, host: new URL(url).host, queued, failures, error };
  });
}

/** Without a format, the URL's host decides. Adding a receiver again returns the existing one. */
export async function addReceiver(control: ControlApi, given: string, chosen: string): Promise<AlertReceiverView> {
  const url = given.length <= MAX_URL_LENGTH ? URL.parse(given) : null;
  if (!url || !["http:", "https:"].includes(url.protocol))
    throw invalid(`the URL must start with https:// or http://, and have at most ${MAX_URL_LENGTH} characters`);
  const name = chosen || (Object.hasOwn(formatsByHost, url.host) ? formatsByHost[url.host] : "json");
  const format = [...messageFormats, "heartbeat" as const].find((known) => known === name);
  if (!format) throw invalid(`the format must be one of ${messageFormats.join(", ")} and heartbeat`);
  if (format === "ntfy" && !ntfyTopic(url))
    throw invalid("an ntfy URL must end with its topic, as in https://ntfy.sh/TOPIC");

  const all = alertReceivers(control);
  const existing = all.find((other) => other.url === url.href && other.format === format);
  const receiver = existing ?? { id: shortId(swarmId()), format, url: url.href };
  if (!existing) {
    if (all.length >= MAX_RECEIVERS) throw conflict(`a swarm can have at most ${MAX_RECEIVERS} receivers of alerts`);
    // The state may be left from earlier receivers, and would report the end of problems that this one never saw.
    if (all.length === 0) await control.putInternalSecret(ALERT_STATE, undefined);
    await control.putInternalSecret(RECEIVER_PREFIX + receiver.id, encodeAlertRecord(receiver));
  }
  const view = listReceivers(control).find(({ id }) => id === receiver.id);
  if (!view) throw conflict("the receiver was removed before it could be read");
  return view;
}

function findReceiver(control: ControlApi, id: string): AlertReceiver {
  const found = alertReceivers(control).find((receiver) => receiver.id === id);
  // The argument is not repeated, because it may be a URL.
  if (!found) throw notFound("no receiver of alerts has this ID; see `skein alerts ls`");
  return found;
}

export const removeReceiver = async (control: ControlApi, id: string): Promise<void> =>
  control.putInternalSecret(RECEIVER_PREFIX + findReceiver(control, id).id, undefined);

/** Sends a test message from this manager. Success ends the finding about the receiver, and its backoff. */
export async function testReceiver(control: ControlApi, id: string, send: AlerterOptions["send"]): Promise<AlertTest> {
  const failure = await send(findReceiver(control, id), testMessage);
  const { state, version } = storedAlertState(control);
  if (!failure && state.deliveries[id]?.failures) {
    const cleared = { ...state, deliveries: { ...state.deliveries, [id]: noFailures } };
    await control.putInternalSecret(ALERT_STATE, encodeAlertRecord(cleared), version);
  }
  return { delivered: !failure, error: failure?.error ?? "" };
}

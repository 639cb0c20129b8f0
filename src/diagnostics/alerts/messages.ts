/** Builds the messages of `skein alerts`, and the HTTP request that each kind of receiver expects. Pure. */
import { printableLine } from "../../base/quoting.ts";
import { MASK } from "../../base/redaction/error-codes.ts";
import { count } from "../../base/text.ts";
import type { AlertMessage, AlertReceiver, AlertReport } from "../../swarm/alert-records.ts";
import { redactedTexts } from "../health/redaction.ts";
import type { Finding } from "../health/types.ts";

const MAX_REPORTS = 30;
const MAX_FIELD_LENGTH = 800;
/** Slack advises at most 4,000 characters, Discord allows 2,000, and ntfy 4,096 bytes. */
const maxBytes = { json: 4_000, slack: 4_000, discord: 2_000, ntfy: 4_000 };
const DISCORD_SUPPRESS_EMBEDS = 4;

/** Shortens a text to one line. A zero-width space breaks up mentions such as `@everyone` and `<!channel>`. */
const inert = (text: string): string =>
  printableLine(text)
    .slice(0, MAX_FIELD_LENGTH)
    .toWellFormed()
    .replace(/[@<](?!sha256:)/g, "$&\u200b");

const withoutMask = (text: string): string => text.replace(`; ${MASK}`, "").replace(MASK, "");

export function alertReport(found: Finding, cause?: Finding): AlertReport {
  const { what, why } = redactedTexts(found);
  return {
    code: inert(found.code),
    level: found.level,
    kind: found.kind,
    name: inert(found.name),
    what: inert(withoutMask(what) || found.code),
    why: inert(withoutMask(why)),
    remedy: inert(found.remedy),
    ...(cause && { causedBy: inert(cause.name) }),
  };
}

/** Reports a finding whose cause has no report of its own in the message. */
export function reportWithContext(found: Finding, cause: Finding): AlertReport {
  const report = alertReport(found);
  return { ...report, why: [subjectText(alertReport(cause)), report.why].filter(Boolean).join("; ") };
}

export const messageWith = (problems: readonly AlertReport[], ended: readonly AlertReport[]): AlertMessage => ({
  problems: problems.slice(0, MAX_REPORTS),
  ended: ended.slice(0, MAX_REPORTS),
  omitted: Math.max(0, problems.length - MAX_REPORTS) + Math.max(0, ended.length - MAX_REPORTS),
});

/** The message of `skein alerts test`. */
export const testMessage: AlertMessage = { problems: [], ended: [], omitted: 0 };

const subjectText = ({ kind, name, what }: AlertReport) => `${kind === "swarm" ? kind : `${kind} ${name}`}: ${what}`;

/** Returns as much of the message as fits: first without the remedies of effects, and then without its last lines. */
function fittedText({ problems, ended, omitted }: AlertMessage, fits: (text: string) => boolean): string {
  if (problems.length + ended.length === 0) return "This is a test. Alerts will arrive here.";
  const linesWith = (hasRemedy: (report: AlertReport) => boolean) => [
    ...problems.map((report) => {
      const { level, why, remedy, causedBy } = report;
      const start = causedBy ? `Because of ${causedBy},` : level === "bad" ? "ERROR" : "WARNING";
      return `${start} ${subjectText(report)}${why ? ` (${why})` : ""}.${remedy && hasRemedy(report) ? ` ${remedy}` : ""}`;
    }),
    ...ended.map((report) => `ENDED ${subjectText(report)}.`),
  ];
  const joined = (lines: string[], more: number) =>
    [...lines, ...(more > 0 ? [`And ${more} more; run \`skein doctor\`.`] : [])].join("\n");
  const full = joined(
    linesWith(() => true),
    omitted,
  );
  if (fits(full)) return full;
  const lines = linesWith(({ causedBy }) => !causedBy);
  const first = (shown: number) => joined(lines.slice(0, shown), omitted + lines.length - shown);
  return first(lines.findLastIndex((_, at) => fits(first(at + 1))) + 1);
}

/** Who sends a message: the swarm's ID, and the name of the manager. */
export interface AlertSender {
  readonly swarm: string;
  readonly manager: string;
}

export interface AlertRequest {
  readonly url: URL;
  /** A heartbeat has none. */
  readonly body?: object;
}

export function alertRequest(receiver: AlertReceiver, message: AlertMessage, sender: AlertSender): AlertRequest {
  const { format } = receiver;
  const url = new URL(receiver.url);
  if (format === "heartbeat") return { url };
  const { problems, ended } = message;
  const counts = [problems.length && count(problems.length, "problem"), ended.length && `${ended.length} ended`];
  const manager = inert(sender.manager);
  const title = `Skein on ${manager}: ${counts.filter(Boolean).join(", ") || "test"}`;
  const escaped = (text: string) =>
    format === "slack" ? text.replaceAll("&", "&amp;").replaceAll("<", "&lt;").replaceAll(">", "&gt;") : text;
  const lines = fittedText(message, (text) => Buffer.byteLength(escaped(`${title}\n${text}`)) <= maxBytes[format]);
  const text = escaped(`${title}\n${lines}`);
  switch (format) {
    case "json":
      return { url, body: { text, swarm: sender.swarm, manager, ...message } };
    case "slack":
      return { url, body: { text } };
    case "discord":
      // Otherwise Discord reports success before it has stored the message.
      url.searchParams.set("wait", "true");
      return { url, body: { content: text, allowed_mentions: { parse: [] }, flags: DISCORD_SUPPRESS_EMBEDS } };
    case "ntfy": {
      // ntfy reads JSON only at its root URL, so the topic moves into the body.
      const topic = ntfyTopic(url);
      url.pathname = url.pathname.replace(/[^/]+\/?$/, "");
      const priority = problems.some(({ level }) => level === "bad") ? 4 : 3;
      return { url, body: { topic, title, message: lines, priority } };
    }
  }
}

export const ntfyTopic = (url: URL): string | undefined => /\/([\w-]{1,64})\/?$/.exec(url.pathname)?.[1];

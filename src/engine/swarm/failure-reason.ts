/**
 * Builds the error message of a failed task. It begins with Docker's message, so that programs that match it keep
 * working, and adds the cause, the health check's output and the last log lines, with secrets redacted. The result is
 * one line of limited length, because it is stored in the swarm and printed in tables. Pure.
 */
import { stripVTControlCharacters } from "node:util";
import { formatSize } from "../../base/size.ts";
import { tailWithError } from "../../base/stack-trace.ts";

export const UNHEALTHY = "unhealthy container";
const LOG_LINES = 10;
const MAX_LINE = 200;
const MAX_LOG = 700;
const MAX_PROBE = 400;
const SIGKILL_EXIT = 137;
/** Shorter secrets are not redacted. They occur inside ordinary words, where a redaction would give them away. */
const MIN_SECRET = 4;
const REDACTED = "[redacted]";
const PROBE_MARK = "; health check ";
const LOG_MARK = "; last log lines: ";

export interface TaskExit {
  readonly code: number;
  /** What the engine reported, or `UNHEALTHY`. */
  readonly cause: string;
  /** Set if the kernel killed one of the task's processes for lack of memory. 0 means that the task has no limit. */
  readonly memoryLimit?: bigint | undefined;
  readonly probe?: { readonly exitCode: number; readonly output: string } | undefined;
  /** The container became unhealthy before its check had ever passed. */
  readonly wasStarting?: boolean | undefined;
  readonly logLines?: readonly string[] | undefined;
  /** The texts to redact from the health check's output and the log lines. */
  readonly secrets: readonly string[];
}

export function failureReason({
  code,
  cause,
  memoryLimit,
  probe,
  wasStarting,
  logLines = [],
  secrets,
}: TaskExit): string {
  const causes = [cause, memoryLimit === undefined ? "" : outOfMemory(code, memoryLimit)].filter(Boolean).join(", ");
  let reason = `task: non-zero exit (${code})${causes && `: ${causes}`}`;
  if (probe) reason += `; ${probeResult(probe, secrets)}`;
  if (probe && wasStarting) reason += "; it never passed: if the task needs longer to start, raise its start_period";
  const quoted = quotedLines(logLines, secrets);
  return quoted ? `${reason}${LOG_MARK}${quoted}` : reason;
}

/** Quotes as many of the last lines as fit, after the error of a stack trace. */
function quotedLines(logLines: readonly string[], secrets: readonly string[]): string {
  const lines = logLines.filter((line) => sanitized(line, []) !== "");
  const quote = (line: string) => JSON.stringify(shortened(sanitized(line, secrets), MAX_LINE));
  for (let count = LOG_LINES; count > 0; count--) {
    const { error, tail } = tailWithError(lines, count);
    const quoted = [...error, ...tail].map(quote).join(" ");
    if (quoted.length <= MAX_LOG) return quoted;
  }
  return lines.slice(-1).map(quote).join("");
}

/** A task's error without the log lines that it quotes. */
export const withoutLogLines = (reason: string): string => reason.split(LOG_MARK)[0] ?? "";

/** A task's error without any output of its container or health check. */
export const withoutOutput = (reason: string): string => withoutLogLines(reason).split(PROBE_MARK)[0] ?? "";

export function probeResult({ exitCode, output }: NonNullable<TaskExit["probe"]>, secrets: readonly string[]): string {
  const text = shortened(sanitized(output, secrets), MAX_PROBE);
  // The exit code is -1 if the check timed out or could not be started. Its output then gives the reason.
  const result = `health check ${exitCode < 0 ? "failed" : `exited with ${exitCode}`}`;
  return `${result}${text ? `: ${JSON.stringify(text)}` : " and printed nothing"}`;
}

function outOfMemory(code: number, limit: bigint): string {
  const what = code === SIGKILL_EXIT ? "killed" : "one of its processes was killed";
  return `${what}: out of memory (${limit > 0n ? `limit ${formatSize(limit)}` : "the task has no limit"})`;
}

const sensitiveName = /pass|pwd|secret|token|key|credential|auth/i;

/** The lines of a task's secrets, and the values of environment variables whose names suggest a credential. */
export function secretTexts(files: readonly Uint8Array[], env: readonly string[]): string[] {
  const values = env.flatMap((entry) => {
    const at = entry.indexOf("=");
    return at > 0 && sensitiveName.test(entry.slice(0, at)) ? entry.slice(at + 1) : [];
  });
  return [...files.map((data) => Buffer.from(data).toString("utf8")), ...values].flatMap((text) =>
    text.split("\n").map((line) => line.trim()),
  );
}

/** Replaces `secrets`, and passwords in URLs. */
export function withoutSecrets(text: string, secrets: readonly string[]): string {
  const found = secrets.filter((secret) => secret.length >= MIN_SECRET && text.includes(secret));
  return found
    .sort((a, b) => b.length - a.length)
    .reduce((rest, secret) => rest.replaceAll(secret, REDACTED), text)
    .replace(/(:\/\/[^\s:/@]{0,256}:)[^\s/]{1,256}@/g, `$1${REDACTED}@`);
}

/** One line without escape sequences, control characters or secrets. */
const sanitized = (text: string, secrets: readonly string[]): string =>
  withoutSecrets(stripVTControlCharacters(text), secrets)
    .replace(/[\p{Cc}\p{Cf}\s]+/gu, " ")
    .trim();

const shortened = (text: string, length: number): string =>
  text.length <= length ? text : `${text.slice(0, length - 1).toWellFormed()}…`;

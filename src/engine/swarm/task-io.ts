/** Converts a task's log lines and registry credentials between SwarmKit's and the engine's formats. Pure. */
import { create } from "@bufbuild/protobuf";
import type { Timestamp } from "@bufbuild/protobuf/wkt";
import {
  LogAttrSchema,
  type LogMessage,
  LogStream,
  type LogSubscriptionOptions,
} from "#proto/docker/swarmkit/logbroker_pb.js";
import type { RegistryAuth } from "../../runtime/types.ts";
import type { TaskLogLine } from "../../swarm/types.ts";
import { parseRfc3339 } from "../time.ts";
import type { LogEntry, LogOptions } from "../types.ts";

export function engineLogOptions(
  { streams, follow, tail, since }: LogSubscriptionOptions,
  signal: AbortSignal,
): LogOptions {
  return {
    stdout: streams.length === 0 || streams.includes(LogStream.STDOUT),
    stderr: streams.length === 0 || streams.includes(LogStream.STDERR),
    follow,
    ...(tail < 0n && { tail: Number(-tail - 1n) }),
    ...(since && { since: Number(since.seconds) * 1000 + since.nanos / 1e6 }),
    signal,
  };
}

export function logLine(entry: LogEntry, attrs: LogMessage["attrs"]): TaskLogLine {
  return {
    timestamp: timestampOf(entry.time),
    stream: entry.stream === "stderr" ? LogStream.STDERR : LogStream.STDOUT,
    data: entry.line,
    attrs,
  };
}

/** The container attributes of each line, as `service logs --details` shows them. */
export const logAttrs = (attributes: Readonly<Record<string, string>>): LogMessage["attrs"] =>
  Object.entries(attributes).map(([key, value]) => create(LogAttrSchema, { key, value }));

/** Caches the last parsed second: in a busy log, most lines share it with the previous line. */
let last = { whole: "", seconds: 0n };

/** Parses RFC 3339 with full nanosecond precision. */
export function timestampOf(text: string): Timestamp {
  const [, before = text, fraction = "", zone = ""] = /^([^.]*)\.(\d{1,9})\d*(.*)$/.exec(text) ?? [];
  const whole = before + zone;
  if (whole !== last.whole) last = { whole, seconds: BigInt((parseRfc3339(whole) ?? 0) / 1000) };
  return { $typeName: "google.protobuf.Timestamp", seconds: last.seconds, nanos: Number(fraction.padEnd(9, "0")) };
}

/** Decodes a task's registry credentials (base64url JSON). Malformed credentials are treated as absent. */
export function decodeRegistryAuth(encoded: string): RegistryAuth | undefined {
  if (encoded === "") return undefined;
  try {
    const value: unknown = JSON.parse(Buffer.from(encoded, "base64").toString("utf8"));
    if (typeof value !== "object" || value === null) return undefined;
    const text = (key: string) => {
      const entry = Object.entries(value).find(([name]) => name.toLowerCase() === key)?.[1];
      return typeof entry === "string" && entry !== "" ? { [key]: entry } : {};
    };
    const tokens = { ...text("identitytoken"), ...text("registrytoken") };
    return { ...text("username"), ...text("password"), ...tokens, ...text("serveraddress") };
  } catch {
    return undefined;
  }
}

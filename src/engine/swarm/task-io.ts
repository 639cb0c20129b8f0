/** What goes in and out of a task beside its container: log lines and registry credentials. Pure. */
import { create } from "@bufbuild/protobuf";
import type { Timestamp } from "@bufbuild/protobuf/wkt";
import { LogAttrSchema, type LogMessage, LogStream } from "#proto/docker/swarmkit/logbroker_pb.js";
import type { RegistryAuth } from "../../runtime/types.ts";
import type { TaskLogLine } from "../../swarm/types.ts";
import { parseRfc3339 } from "../time.ts";
import type { LogEntry } from "../types.ts";

export function logLine(entry: LogEntry, attrs: LogMessage["attrs"]): TaskLogLine {
  return {
    timestamp: timestampOf(entry.time),
    stream: entry.stream === "stderr" ? LogStream.STDERR : LogStream.STDOUT,
    data: entry.line,
    attrs,
  };
}

/** What each line tells of its container, as `service logs --details` shows it. */
export const logAttrs = (attributes: Readonly<Record<string, string>>): LogMessage["attrs"] =>
  Object.entries(attributes).map(([key, value]) => create(LogAttrSchema, { key, value }));

/** Where lines are many, most are of the same second as the one before. */
let last = { whole: "", seconds: 0n };

/** RFC 3339 with nanoseconds, none lost. */
export function timestampOf(text: string): Timestamp {
  const [, before = text, fraction = "", zone = ""] = /^([^.]*)\.(\d{1,9})\d*(.*)$/.exec(text) ?? [];
  const whole = before + zone;
  if (whole !== last.whole) last = { whole, seconds: BigInt((parseRfc3339(whole) ?? 0) / 1000) };
  return { $typeName: "google.protobuf.Timestamp", seconds: last.seconds, nanos: Number(fraction.padEnd(9, "0")) };
}

/** The credentials that came with the task: base64url of JSON. What cannot be read is none. */
export function registryAuth(encoded: string): RegistryAuth | undefined {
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

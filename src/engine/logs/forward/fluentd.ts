/**
 * The fluentd log driver. Forward protocol version 1: many entries per message, optionally acknowledged by the
 * receiver.
 */
import { randomBytes } from "node:crypto";
import { decode, ExtData, encode } from "@msgpack/msgpack";
import { invalid } from "../../../base/errors.ts";
import { parseDuration } from "../../../base/time/duration.ts";
import { parseRfc3339 } from "../../time.ts";
import { parseBool, parseSize } from "../../values.ts";
import { parseLogHostPort, hostOr, parseAddress, unreadable } from "./address.ts";
import {
  type LogConfig,
  type LogDriver,
  type LogFacts,
  type LogLine,
  type LogReceiver,
  defaultRetry,
} from "./types.ts";

const PORT = 24_224;
const EVENT_TIME = 0;
/** Bounds of fluentd-async-reconnect-interval, ms. */
const renew = { least: 100, most: 10_000 };

function targetOf(text: string): LogReceiver {
  const address = text.includes("://")
    ? parseAddress(text)
    : { scheme: "tcp", path: "", ...(parseLogHostPort(text) ?? { host: "", port: -1 }) };
  if (!address || address.port === -1) throw unreadable("fluentd-address", text);
  const { scheme, host, port = PORT, path } = address;
  switch (scheme) {
    case "unix":
      if (path.replace(/^\/+/, "") === "") throw invalid(`invalid fluentd-address ${text}: path is empty`);
      return { kind: "unix", path, types: ["stream"] };
    case "tcp":
      return { kind: "tcp", host: hostOr(host), port };
    case "tls":
      return { kind: "tcp", host: hostOr(host), port, tls: { ca: "", cert: "", key: "", skipVerify: false } };
    default:
      throw invalid(`invalid fluentd-address ${text}: unsupported scheme: '${scheme}'`);
  }
}

function reader(config: LogConfig) {
  const get = <T>(name: string, fallback: T, read: (text: string) => T | undefined): T => {
    const text = config[name];
    if (!text) return fallback;
    const value = read(text);
    if (value === undefined) throw invalid(`invalid value for ${name}: ${JSON.stringify(text)}`);
    return value;
  };
  return {
    flag: (name: string) => get(name, false, parseBool),
    ms: (name: string, fallback: number) => get(name, fallback, parseDuration),
    size: (name: string, fallback: number) => get(name, fallback, parseSize),
    count: (name: string, fallback: number) =>
      get(name, fallback, (text) => (/^\d{1,15}$/.test(text) ? Number(text) : undefined)),
  };
}

/** The time in seconds, or as Fluentd's EventTime with nanoseconds. */
function eventTime(time: string, exact: boolean): number | ExtData {
  const seconds = Math.floor((parseRfc3339(time) ?? 0) / 1000);
  if (!exact) return seconds;
  const bytes = Buffer.alloc(8);
  bytes.writeUInt32BE(seconds);
  bytes.writeUInt32BE(Number((/\.(\d{1,9})/.exec(time)?.[1] ?? "").padEnd(9, "0")), 4);
  return new ExtData(EVENT_TIME, bytes);
}

function record({ stream, text, piece }: LogLine, facts: LogFacts): Record<string, string> {
  return {
    container_id: facts.id,
    container_name: `/${facts.name}`,
    source: stream,
    log: text,
    ...facts.extra,
    ...(piece && {
      partial_message: "true",
      partial_id: piece.id,
      partial_ordinal: String(piece.ordinal),
      partial_last: String(piece.last),
    }),
  };
}

function isAck(reply: Buffer, chunk: string): boolean {
  try {
    const value = decode(reply);
    return typeof value === "object" && value !== null && "ack" in value && value.ack === chunk;
  } catch {
    // The response is still incomplete.
    return false;
  }
}

export const fluentd: LogDriver = {
  options: [
    // The `fluentd-async` switches have no effect, because a container never waits for the connection.
    ...["fluentd-address", "fluentd-async", "fluentd-async-connect", "fluentd-async-reconnect-interval"],
    ...["fluentd-buffer-limit", "fluentd-max-retries", "fluentd-request-ack", "fluentd-retry-wait"],
    ...["fluentd-sub-second-precision", "fluentd-read-timeout", "fluentd-write-timeout"],
  ],
  open(config) {
    const target = targetOf(config["fluentd-address"] || `127.0.0.1:${PORT}`);
    const read = reader(config);
    if (config["fluentd-async"] && config["fluentd-async-connect"]) {
      throw invalid("conflicting options: cannot specify both 'fluentd-async' and 'fluentd-async-connect'");
    }
    // These options are only validated: containers never wait for the connection anyway.
    read.flag("fluentd-async");
    read.flag("fluentd-async-connect");
    const renewMs = read.ms("fluentd-async-reconnect-interval", 0);
    if (renewMs !== 0 && (renewMs < renew.least || renewMs > renew.most)) {
      const value = JSON.stringify(config["fluentd-async-reconnect-interval"]);
      throw invalid(
        `invalid value for fluentd-async-reconnect-interval: value (${value}) must be between 100ms and 10s`,
      );
    }
    const exact = read.flag("fluentd-sub-second-precision");
    const withAck = read.flag("fluentd-request-ack");
    const first = read.ms("fluentd-retry-wait", defaultRetry.first);
    const writeMs = read.ms("fluentd-write-timeout", 0);
    const confirmMs = read.ms("fluentd-read-timeout", 0);
    if (confirmMs < 0)
      throw invalid("invalid value for fluentd-read-timeout: value must be a duration that is non-negative");
    return {
      target: () => target,
      retry: {
        first,
        longest: Math.max(first, defaultRetry.longest),
        maxRetries: read.count("fluentd-max-retries", defaultRetry.maxRetries),
      },
      lines: Math.max(1, read.size("fluentd-buffer-limit", 2 ** 20)),
      ...(writeMs > 0 && { writeMs }),
      ...(renewMs > 0 && { renewMs }),
      encode(lines, facts) {
        const entries = lines.map((line) => [eventTime(line.time, exact), record(line, facts)]);
        const chunk = randomBytes(16).toString("base64");
        const options = { size: entries.length, ...(withAck && { chunk }) };
        const message = encode([facts.tag, entries, options]);
        return {
          parts: [Buffer.from(message.buffer, message.byteOffset, message.byteLength)],
          ...(withAck && { confirmed: (reply: Buffer) => isAck(reply, chunk) }),
          ...(confirmMs > 0 && { confirmMs }),
        };
      },
    };
  },
};

/**
 * The gelf log driver. Graylog Extended Log Format 1.1: compressed, chunked UDP datagrams, or NUL-delimited JSON over
 * TCP.
 */
import { randomBytes } from "node:crypto";
import { hostname } from "node:os";
import { deflateSync, gzipSync } from "node:zlib";
import { invalid } from "../../../base/errors.ts";
import { parseRfc3339 } from "../../time.ts";
import { hostOr, parseAddress } from "./address.ts";
import { type LogConfig, type LogDriver, type LogFacts, type LogLine, defaultRetry, type Retry } from "./types.ts";

const ERROR = 3;
const INFO = 6;
/** Payload bytes per datagram. With the headers this fits the Ethernet MTU. */
const CHUNK = 1408;
const MAX_CHUNKS = 128;
const BEST_SPEED = 1;
/** The container's command is truncated, because every message repeats it and an image can make it megabytes long. */
const MAX_COMMAND_LENGTH = 16 << 10;

type Compress = (data: Buffer) => Buffer;

function compression(config: LogConfig): Compress {
  const unknown = (name: string) =>
    invalid(`unknown value ${JSON.stringify(config[name])} for log opt "${name}" for gelf log driver`);
  const given = config["gelf-compression-level"];
  const level = given === undefined ? BEST_SPEED : /^-?\d+$/.test(given) ? Number(given) : Number.NaN;
  if (!(level >= -1 && level <= 9)) throw unknown("gelf-compression-level");
  switch (config["gelf-compression-type"]) {
    case undefined:
    case "gzip":
      return (data) => gzipSync(data, { level });
    case "zlib":
      return (data) => deflateSync(data, { level });
    case "none":
      return (data) => data;
    default:
      throw unknown("gelf-compression-type");
  }
}

function retryOf(config: LogConfig): Retry {
  const count = (name: string, fallback: number) => {
    const text = config[name];
    if (text === undefined) return fallback;
    if (!/^\d{1,9}$/.test(text)) throw invalid(`"${name}" must be a positive integer`);
    return Number(text);
  };
  const delay = count("gelf-tcp-reconnect-delay", 0) * 1000;
  return {
    first: delay || defaultRetry.first,
    longest: delay || defaultRetry.longest,
    maxRetries: count("gelf-tcp-max-reconnect", defaultRetry.maxRetries),
  };
}

function document({ stream, text, time }: LogLine, facts: LogFacts): Buffer {
  const extra = Object.entries(facts.extra).map(([key, value]) => [key.startsWith("_") ? key : `_${key}`, value]);
  return Buffer.from(
    JSON.stringify({
      version: "1.1",
      host: hostname(),
      short_message: text,
      timestamp: Math.floor(parseRfc3339(time) ?? 0) / 1000,
      level: stream === "stderr" ? ERROR : INFO,
      _command: facts.command.slice(0, MAX_COMMAND_LENGTH),
      _container_id: facts.id,
      _container_name: facts.name,
      _created: facts.created,
      _image_id: facts.imageId,
      _image_name: facts.imageName,
      _tag: facts.tag,
      ...Object.fromEntries(extra),
    }),
  );
}

/**
 * Splits a message into chunks. One that exceeds the protocol's chunk limit is dropped, as receivers would drop it
 * anyway.
 */
function chunks(message: Buffer): Buffer[] {
  if (message.length <= CHUNK) return [message];
  const count = Math.ceil(message.length / CHUNK);
  if (count > MAX_CHUNKS) return [];
  const id = randomBytes(8);
  return Array.from({ length: count }, (_, index) =>
    Buffer.concat([
      Buffer.from([0x1e, 0x0f]),
      id,
      Buffer.from([index, count]),
      message.subarray(index * CHUNK, (index + 1) * CHUNK),
    ]),
  );
}

export const gelf: LogDriver = {
  options: [
    ...["gelf-address", "gelf-compression-type", "gelf-compression-level"],
    ...["gelf-tcp-max-reconnect", "gelf-tcp-reconnect-delay"],
  ],
  open(config) {
    const text = config["gelf-address"];
    if (!text) throw invalid("gelf-address is a required parameter");
    const address = parseAddress(text);
    if (address?.scheme !== "udp" && address?.scheme !== "tcp") {
      throw invalid("gelf: endpoint needs to be TCP or UDP");
    }
    const { port, scheme } = address;
    if (port === undefined) throw invalid("gelf: please provide gelf-address as proto://host:port");
    const place = { host: hostOr(address.host), port };
    for (const name of Object.keys(config)) {
      if (scheme === "tcp" && name.startsWith("gelf-compression")) {
        throw invalid("compression is only supported on UDP");
      }
      if (scheme === "udp" && name.startsWith("gelf-tcp")) throw invalid(`"${name}" is only valid for TCP`);
    }
    const compress = compression(config);
    const end = Buffer.alloc(1);
    return {
      target: () => ({ kind: scheme, ...place }),
      retry: retryOf(config),
      encode: (lines, facts) => ({
        // GELF does not allow empty messages.
        parts: lines
          .filter((line) => line.text !== "")
          .flatMap((line) => {
            const message = document(line, facts);
            return scheme === "tcp" ? [message, end] : chunks(compress(message));
          }),
      }),
    };
  },
};

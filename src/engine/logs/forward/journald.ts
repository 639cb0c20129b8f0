/** The journald log driver. Uses the native journal protocol: one datagram of fields per line. */
import { existsSync } from "node:fs";
import { invalid } from "../../../base/errors.ts";
import { shortId } from "../../../base/id.ts";
import { type LogDriver, type LogFacts, type LogLine, defaultRetry } from "./types.ts";

const SOCKET = "/run/systemd/journal/socket";
const ERROR = "3";
const INFO = "6";

/** Converts a key to a journal field name: capitals, digits and underscores, with no leading underscore. */
export const fieldName = (key: string): string =>
  key
    .toUpperCase()
    .replace(/[^A-Z0-9]/g, "_")
    .replace(/^_+/, "");

/** Encodes a field. A multi-line value needs the length-prefixed form. */
function field(name: string, value: string): Buffer {
  if (!value.includes("\n")) return Buffer.from(`${name}=${value}\n`);
  const bytes = Buffer.from(value);
  const length = Buffer.alloc(8);
  length.writeBigUInt64LE(BigInt(bytes.length));
  return Buffer.concat([Buffer.from(`${name}\n`), length, bytes, Buffer.from("\n")]);
}

function entry({ stream, text, time, piece }: LogLine, facts: LogFacts): Buffer {
  const extra = Object.entries(facts.extra).map(([key, value]) => [fieldName(key), value] as const);
  const fields: Record<string, string> = {
    MESSAGE: text,
    PRIORITY: stream === "stderr" ? ERROR : INFO,
    CONTAINER_ID: shortId(facts.id),
    CONTAINER_ID_FULL: facts.id,
    CONTAINER_NAME: facts.name,
    CONTAINER_TAG: facts.tag,
    IMAGE_NAME: facts.imageName,
    SYSLOG_IDENTIFIER: facts.tag,
    SYSLOG_TIMESTAMP: time,
    ...Object.fromEntries(extra.filter(([name]) => name !== "")),
    ...(piece && {
      CONTAINER_PARTIAL_ID: piece.id,
      CONTAINER_PARTIAL_ORDINAL: String(piece.ordinal),
      CONTAINER_PARTIAL_LAST: String(piece.last),
      ...(!piece.last && { CONTAINER_PARTIAL_MESSAGE: "true" }),
    }),
  };
  return Buffer.concat(Object.entries(fields).map(([name, value]) => field(name, value)));
}

export const journald: LogDriver = {
  options: [],
  open: () => ({
    target() {
      if (!existsSync(SOCKET)) throw invalid("journald is not enabled on this host");
      return { kind: "unix", path: SOCKET, types: ["datagram"] };
    },
    retry: defaultRetry,
    encode: (lines, facts) => ({ parts: lines.map((line) => entry(line, facts)) }),
  }),
};

/** Derives a container's log rotation settings from its log options. */
import type { HostConfig } from "../request-schemas.ts";
import { parseBool, parseSize } from "../values.ts";
import { forwardingDriver } from "./drivers.ts";

export interface Rotation {
  /** Bytes per file; undefined for no limit. */
  readonly maxSize: number | undefined;
  readonly maxFiles: number;
  /** Older files are compressed. */
  readonly compress: boolean;
}

type LogConfig = HostConfig["LogConfig"];

/** Whether the files are only a send queue, which `docker logs` must not read (`cache-disabled`). */
export const isQueue = ({ Type, Config }: LogConfig): boolean =>
  forwardingDriver(Type) !== undefined && parseBool(Config["cache-disabled"] ?? "") === true;

/** The options for the log files. Forwarding drivers prefix them with `cache-`. */
export function fileOptions({ Type, Config }: LogConfig): Readonly<Record<string, string>> {
  if (!forwardingDriver(Type)) return Config;
  const prefix = "cache-";
  const own = Object.entries(Config).filter(([name, value]) => name.startsWith(prefix) && value !== "");
  return Object.fromEntries(own.map(([name, value]) => [name.slice(prefix.length), value]));
}

export function rotationOf(log: LogConfig): Rotation {
  if (isQueue(log)) return { maxSize: 2 ** 20, maxFiles: 5, compress: false };
  const bounded = log.Type === "local" || forwardingDriver(log.Type) !== undefined;
  const options = fileOptions(log);
  const size = options["max-size"];
  const files = options["max-file"];
  return {
    maxSize: size && size !== "-1" ? parseSize(size) : bounded ? 20 * 1024 * 1024 : undefined,
    maxFiles: files ? Number(files) : bounded ? 5 : 1,
    compress: parseBool(options.compress || String(bounded)) ?? false,
  };
}

/**
 * Limits the `json-file` log of a new container, unless its options say anything about rotation. The limit is stored
 * with the container, so an existing log is never cut.
 */
export function withDefaultLimit(log: LogConfig): LogConfig {
  if (log.Type !== "json-file" || log.Config["max-size"] || "max-file" in log.Config) return log;
  return { ...log, Config: { ...log.Config, "max-file": "5", "max-size": "20m" } };
}

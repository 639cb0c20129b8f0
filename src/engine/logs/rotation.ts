/** How large a container's log files grow, and how many there are. */
import type { HostConfig } from "../request-schemas.ts";
import { parseBool, parseSize } from "../values.ts";
import { forwardingDriver } from "./drivers.ts";

export interface Rotation {
  /** Bytes per file, undefined for no bound. */
  readonly maxSize: number | undefined;
  readonly maxFiles: number;
  /** Older files are compressed. */
  readonly compress: boolean;
}

type LogConfig = HostConfig["LogConfig"];

/** Whether lines are sent on and `docker logs` is not to find them here: files only hold what waits. */
export const isQueue = ({ Type, Config }: LogConfig): boolean =>
  forwardingDriver(Type) !== undefined && parseBool(Config["cache-disabled"] ?? "") === true;

/** The options of the files, however the driver calls them. */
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

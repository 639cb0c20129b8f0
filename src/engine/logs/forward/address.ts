/** Parses the addresses of log receivers in options such as `syslog-address` and `gelf-address`. */
import { invalid } from "../../../base/errors.ts";
import { isPort, splitHostPort } from "../../../base/net/host-port.ts";

export interface Address {
  readonly scheme: string;
  readonly host: string;
  /** Undefined if the address has no port. */
  readonly port: number | undefined;
  readonly path: string;
}

/** Parses a URL such as "udp://host:port" or "unix:///path". Returns undefined if it is malformed. */
export function parseAddress(text: string): Address | undefined {
  const [, scheme = "", rest = ""] = /^([a-z][a-z0-9+.-]*):\/\/(.*)$/i.exec(text) ?? [];
  if (!scheme) return undefined;
  const kind = scheme.toLowerCase();
  if (kind === "unix" || kind === "unixgram") return { scheme: kind, host: "", port: undefined, path: rest };
  const place = parseLogHostPort(rest.replace(/\/.*$/, ""));
  return place && { scheme: kind, ...place, path: "" };
}

/** Parses "host", "host:port" or "[::1]:port". Returns undefined if the text is malformed. */
export function parseLogHostPort(text: string): { host: string; port: number | undefined } | undefined {
  const address = splitHostPort(text);
  if (!address || /\s/.test(address.host)) return undefined;
  return address.port === undefined || isPort(address.port) ? address : undefined;
}

/** As in Docker, an empty host means the local host. */
export const hostOr = (host: string): string => host || "127.0.0.1";

export function unreadable(option: string, value: string): Error {
  return invalid(`invalid ${option} ${value}`);
}

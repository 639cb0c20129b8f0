/** Parses and formats "host:port" addresses. An IPv6 address is written in brackets (RFC 3986, section 3.2.2). */

export interface HostPort {
  readonly host: string;
  readonly port: number;
}

export const MAX_PORT = 65_535;

/**
 * Splits "host", "host:port", "[host]" or "[host]:port". Returns undefined for anything else, including a bare IPv6 address.
 * Only the syntax is checked: the host may be empty and the port out of range, because callers have their own defaults and errors.
 */
export function splitHostPort(text: string): { host: string; port: number | undefined } | undefined {
  const match = /^(?:\[([^\]]+)\]|([^:[\]]*))(?::(\d+))?$/.exec(text);
  if (!match) return undefined;
  return { host: match[1] ?? match[2] ?? "", port: match[3] === undefined ? undefined : Number(match[3]) };
}

/** Whether a client can connect to this port: 1 to 65535. */
export const isPort = (port: number | undefined): port is number => port !== undefined && port >= 1 && port <= MAX_PORT;

export function formatHostPort({ host, port }: HostPort): string {
  return host.includes(":") ? `[${host}]:${port}` : `${host}:${port}`;
}

/** The host of "host:port". Also accepts an IPv6 address and port without brackets, which is how grpc-js reports a peer. */
export function hostOfAddress(address: string): string {
  return splitHostPort(address)?.host ?? address.replace(/:\d+$/, "");
}

/** Removes the brackets from an IPv6 host, such as a URL's `hostname`. */
export const unbracket = (host: string): string => host.replace(/^\[|\]$/g, "");

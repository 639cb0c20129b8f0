/**
 * The daemon relays the IPv6 clients of a published port, which hides their addresses. The HTTPS proxy therefore has a
 * second port, to which the daemon connects with a PROXY protocol header. The published port's name declares it, so it
 * is stored and announced with the port, and changes only with new tasks.
 */
import { isPort } from "./host-port.ts";

const PREFIX = "skein-relay-";

export const relayPortName = (port: number): string => `${PREFIX}${port}`;

export function relayPortOf({ name }: { readonly name: string }): number | undefined {
  const port = name.startsWith(PREFIX) ? Number(name.slice(PREFIX.length)) : undefined;
  return Number.isInteger(port) && isPort(port) ? port : undefined;
}

export const hasRelayPort = (ports: readonly { readonly name: string }[] = []): boolean =>
  ports.some((port) => relayPortOf(port) !== undefined);

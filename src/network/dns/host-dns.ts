/**
 * The host's name servers. Where systemd-resolved runs, resolv.conf names only its stub, 127.0.0.53, which means nothing to a
 * container; the real servers are in a file of its own.
 */
import { readFileIfAny } from "../../base/storage/file.ts";
import { isLoopback, parseResolvConf, type ResolvConf } from "./files.ts";

export interface HostDns {
  /** As programs of the host see it. */
  readonly own: ResolvConf;
  /** As containers can use it. */
  readonly real: ResolvConf;
}

const RESOLV_CONF = "/etc/resolv.conf";
const REAL_SERVERS = "/run/systemd/resolve/resolv.conf";
const stubs = new Set(["127.0.0.53", "127.0.0.54"]);

export function hostDns(own: ResolvConf, behindStub: () => ResolvConf): HostDns {
  if (own.servers.length === 0 || !own.servers.every((server) => stubs.has(server))) return { own, real: own };
  const real = behindStub();
  // It may know of no server yet, and its stub is still the one to ask.
  return { own, real: real.servers.length > 0 ? real : own };
}

const read = (path: string): ResolvConf => parseResolvConf(readFileIfAny(path) ?? "");

export const readHostDns = (path: string | undefined): HostDns =>
  hostDns(read(path ?? RESOLV_CONF), () => read(REAL_SERVERS));

/**
 * Whom the engine asks for its containers: the stub first, because it alone knows which server to ask for which domain (a
 * VPN's names), and the real servers where it does not answer.
 */
export function hostServers({ own, real }: HostDns): string[] {
  return [...new Set([...own.servers, ...real.servers.filter((server) => !isLoopback(server))])];
}

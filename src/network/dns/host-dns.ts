/**
 * Reads the host's DNS servers. With systemd-resolved, resolv.conf lists only the stub 127.0.0.53, which a container
 * cannot reach; the real servers are in a separate file.
 */
import { readFileIfAny } from "../../base/storage/file.ts";
import { parseResolvConf, type ResolvConf } from "./files.ts";
import { isLoopback } from "../../base/net/address.ts";

export interface HostDns {
  /** The configuration that programs on the host use. */
  readonly own: ResolvConf;
  /** The configuration that containers can use. */
  readonly real: ResolvConf;
}

const RESOLV_CONF = "/etc/resolv.conf";
const REAL_SERVERS = "/run/systemd/resolve/resolv.conf";
const stubs = new Set(["127.0.0.53", "127.0.0.54"]);

export function hostDns(own: ResolvConf, behindStub: () => ResolvConf): HostDns {
  if (own.servers.length === 0 || !own.servers.every((server) => stubs.has(server))) return { own, real: own };
  const real = behindStub();
  // systemd-resolved may have no servers yet; keep the stub in that case.
  return { own, real: real.servers.length > 0 ? real : own };
}

const read = (path: string): ResolvConf => parseResolvConf(readFileIfAny(path) ?? "");

export const readHostDns = (path: string | undefined): HostDns =>
  hostDns(read(path ?? RESOLV_CONF), () => read(REAL_SERVERS));

/**
 * Returns the upstreams for the embedded DNS server. The stub comes first, because only it knows the split DNS routes
 * (such as a VPN's domains). The real servers are the fallback.
 */
export function hostServers({ own, real }: HostDns): string[] {
  return [...new Set([...own.servers, ...real.servers.filter((server) => !isLoopback(server))])];
}

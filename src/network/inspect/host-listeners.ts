/** Finds the host's own programs that listen on a port, which publishing that port takes away from them. */
import { readdirSync, readFileSync, readlinkSync } from "node:fs";
import { contains, parseCidr, parseIp } from "../../base/net/address.ts";
import { processesWhere } from "../../base/process/process.ts";
import { currentNetNs } from "../../kernel/netns.ts";
import { socketsWithInodes } from "../../kernel/sockets/sockdiag.ts";
import type { HostListener, PortInfo } from "./types.ts";

type Port = Pick<PortInfo, "protocol" | "port" | "addresses">;

function socketsOf(processDir: string): Set<string> {
  const targets = readdirSync(`${processDir}/fd`).map((fd) => {
    try {
      return readlinkSync(`${processDir}/fd/${fd}`);
    } catch {
      // The descriptor has been closed meanwhile.
      return "";
    }
  });
  return new Set(targets);
}

/** Whether a port that is published at these addresses and subnets, or by default at all, covers a socket's address. */
export function coversAddress(published: Port["addresses"], bound: string): boolean {
  const ip = parseIp(bound);
  if (!published || !ip) return true;
  return published.some((text) => {
    const own = parseIp(text);
    const subnet =
      parseCidr(text)?.subnet ?? (own && { family: own.family, base: own.value, prefix: own.family === 4 ? 32 : 128 });
    // A socket on :: accepts IPv4 too.
    if (!subnet || (subnet.family !== ip.family && bound !== "::")) return false;
    return ip.value === 0n || own?.value === 0n || contains(subnet, ip);
  });
}

/** The daemon's own sockets, with which it holds and proxies published ports, are left out. */
export function hostListeners(ports: readonly Port[]): HostListener[] {
  using host = currentNetNs();
  const wanted = Map.groupBy(ports, ({ protocol, port }) => `${port}/${protocol}`);
  const sockets = (["tcp", "udp"] as const)
    .flatMap((protocol) => socketsWithInodes(host, protocol).map((socket) => ({ ...socket, protocol })))
    .filter(({ protocol, port, address }) =>
      wanted
        .get(`${port}/${protocol}`)
        ?.some(({ addresses }) => coversAddress(addresses, address.replace(/^::ffff:/, ""))),
    );
  const own = sockets.length > 0 ? socketsOf("/proc/self") : new Set();
  const foreign = sockets.filter(({ inode }) => !own.has(`socket:[${inode}]`));
  const owners = new Map<number, string>();
  if (foreign.length > 0) {
    processesWhere((dir) => {
      const open = socketsOf(dir);
      for (const { inode } of foreign) {
        if (owners.has(inode) || !open.has(`socket:[${inode}]`)) continue;
        const name = readFileSync(`${dir}/comm`, "utf8").trim();
        owners.set(inode, `the program ${name} (PID ${dir.slice("/proc/".length)})`);
      }
      return false;
    });
  }
  return foreign.map(({ protocol, address, port, inode }) => ({
    protocol,
    address,
    port,
    program: owners.get(inode) ?? "a program",
  }));
}

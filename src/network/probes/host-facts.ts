/**
 * Reads the state that explains a lost probe: routes, other programs' tables, conntrack drops and encrypted traffic.
 */
import { hostOfAddress } from "../../base/net/host-port.ts";
import { plainIp } from "../../base/net/address.ts";
import { readFileIfAny } from "../../base/storage/file.ts";
import { KernelError } from "../../kernel/error.ts";
import { openConntrack } from "../../kernel/netfilter/conntrack.ts";
import { familyOf, toBytes } from "../../kernel/sockets/inet.ts";
import { matchAll, openDeviceTap, type PacketField } from "../../kernel/sockets/packet-tap.ts";
import { readSysctl } from "../../kernel/sysctl.ts";
import type { NetNs, Nft, Rtnl } from "../../kernel/types.ts";
import type { Core } from "../core.ts";
import type { NetworkEncryption } from "../datapath/encryption.ts";
import { statOf } from "../datapath/encryption-stats.ts";
import { parseBridge } from "../drivers/bridge.ts";
import { encryptedBy } from "../plan/inputs.ts";
import { stateId } from "../plan/ipsec.ts";
import { TABLE_PREFIX, tableId } from "../plan/nft-table.ts";
import { WIREGUARD_PORT } from "../plan/wireguard.ts";
import { type ClaimedSubnet, collisionsOf, subnetCovers } from "./collisions.ts";
import { parseIpPacket } from "./packets.ts";
import type { CipherReport, RouteCollision } from "../trace/protocol.ts";
import { RESPONDER_TABLE_PREFIX } from "./udp-responder.ts";
import { forwardingSysctls } from "../reconcile/forwarding.ts";
import { openRtnl } from "../../kernel/rtnl.ts";

const UDP = 17;
const ESP = 50;

export function routeCollisions(core: Core, addresses: readonly string[]): RouteCollision[] {
  if (addresses.length === 0) return [];
  const subnets = [...core.networks.values()].flatMap(({ spec }): ClaimedSubnet[] => {
    if (spec.configOnly || (spec.driver !== "bridge" && spec.driver !== "overlay")) return [];
    const bridge = spec.driver === "bridge" ? parseBridge(spec).bridge : undefined;
    return spec.ipam.config.map(({ subnet }) => ({ network: spec.name, subnet, bridge }));
  });
  const claimed = addresses.filter((address) => subnets.some(({ subnet }) => subnetCovers(subnet, address)));
  if (claimed.length === 0) return [];
  const { rtnl } = core.namespaces.host;
  const deviceOf = (link: number) => (link === 0 ? "" : (rtnl.link(link)?.name ?? ""));
  const routes = rtnl
    .routesOverlapping(claimed)
    .filter(({ type, link }) => type === "unicast" && link !== 0)
    .map(({ dst, family, link }) => ({ dst, family, device: deviceOf(link) }))
    // Ignore the ingress veth's route, which is Skein's own.
    .filter(
      ({ device }) =>
        !core.namespaces.host.plans.applied?.links.some(
          (planned) => planned.kind === "inner" && planned.name === device,
        ),
    );
  const own = new Set(
    [...core.sandboxes.values()].flatMap(({ endpoints }) =>
      endpoints.flatMap(({ ipv4, ipv6 }) => [ipv4, ipv6].map(plainIp)),
    ),
  );
  return claimed.flatMap((address) =>
    collisionsOf(subnets, {
      address,
      routes: routes.filter(({ dst, family }) =>
        dst === "default" ? family === familyOf(address) : subnetCovers(dst, address),
      ),
      device: deviceOf(unlessKernelRefuses(() => rtnl.routeTo(address)?.link) ?? 0),
      isContainer: own.has(address),
    }),
  );
}

/**
 * Finds the addresses to which the host cannot send, whatever its firewall does. Each maps to the next hop that does
 * not respond, or to "" if there is no route.
 */
export function unreachableAmong({ namespaces: { host } }: Core, addresses: readonly string[]): Record<string, string> {
  const unresolved = host.rtnl.neighs().filter(({ state }) => state === "incomplete" || state === "failed");
  return Object.fromEntries(
    addresses.flatMap((address) => {
      const route = unlessKernelRefuses(() => host.rtnl.routeTo(address));
      if (!route) return [[address, ""]];
      const nextHop = route.gateway ?? address;
      return unresolved.some((neigh) => neigh.link === route.link && neigh.address === nextHop)
        ? [[address, nextHop]]
        : [];
    }),
  );
}

export function unlessKernelRefuses<T>(read: () => T): T | undefined {
  try {
    return read();
  } catch (error) {
    if (error instanceof KernelError) return undefined;
    throw error;
  }
}

/** Reads the sysctls that can stop a probe. */
export function dropSettings(ns: NetNs): Record<string, string> {
  const keys = [...Object.values(forwardingSysctls), "net.ipv4.ip_local_port_range", "net.ipv4.icmp_echo_ignore_all"];
  return Object.fromEntries(keys.map((key) => [key, unlessKernelRefuses(() => readSysctl(key, ns)) ?? ""]));
}

/** Returns a warning if the host's interface towards `address` has a smaller MTU than the container's. */
export function narrowUplink({ namespaces: { host } }: Core, ns: NetNs, address: string): string | undefined {
  const linkTo = (rtnl: Rtnl) => unlessKernelRefuses(() => rtnl.link(rtnl.routeTo(address)?.link ?? 0));
  using inside = openRtnl(ns);
  const own = linkTo(inside);
  const uplink = linkTo(host.rtnl);
  if (!own || !uplink || uplink.mtu >= own.mtu) return undefined;
  return `the container's ${own.name} has MTU ${own.mtu}, but the host's ${uplink.name} has MTU ${uplink.mtu}: connections open and then hang wherever ICMP is blocked on the way; set the MTU of its bridge network (docker_gwbridge for tasks) to ${uplink.mtu}`;
}

export function legacyTables(ns: NetNs): string[] {
  const names = ns.run(() => readFileIfAny("/proc/thread-self/net/ip_tables_names") ?? "").split("\n");
  return names.filter(Boolean).map((name) => `iptables-legacy ${name}`);
}

export function foreignTables(ns: NetNs, nft: Nft): string[] {
  const isOurs = (name: string) =>
    [TABLE_PREFIX, RESPONDER_TABLE_PREFIX, "operator"].some((prefix) => name.startsWith(prefix));
  return [...nft.tables().flatMap((table) => (isOurs(table.name) ? [] : [tableId(table)])), ...legacyTables(ns)];
}

/**
 * Starts watching a conntrack table. The returned function gives the table's limit if it has since refused a connection
 * because it was full.
 */
export function watchConntrack(ns: NetNs): () => number | undefined {
  const refused = () =>
    unlessKernelRefuses(() => {
      using conntrack = openConntrack(ns);
      return conntrack.losses().refused;
    }) ?? 0;
  const before = refused();
  return () => {
    if (refused() <= before) return undefined;
    const read = (name: string) => Number(readSysctl(`net.netfilter.nf_conntrack_${name}`, ns));
    // Confirm that the table is nearly full, because the counter also includes rare races between two packets of one
    // new connection.
    return read("count") >= read("max") * 0.9 ? read("max") : undefined;
  };
}

/**
 * Watches the encrypted traffic with a peer, and returns a function that reports on it. A probe cannot be recognized
 * while it is encrypted. A firewall cannot recognize it either, so any encrypted packet shows that the path is open.
 */
export function watchCipher(
  scope: DisposableStack,
  { core, encryption }: { readonly core: Core; readonly encryption: NetworkEncryption },
  host: NetNs,
  mode: "esp" | "wireguard",
  peer: string,
): () => CipherReport {
  const endpoint = encryption.natPaths()(peer)?.endpoint;
  const outer = endpoint ? hostOfAddress(endpoint) : peer;
  const at =
    familyOf(outer) === 4 ? { protocol: 9, from: 12, to: 16, ports: 20 } : { protocol: 6, from: 20, to: 36, ports: 40 };
  const lastWord = toBytes(outer).subarray(-4).readUInt32BE();
  const tap = (address: number, ownPort: number) => {
    const port: PacketField[] = mode === "esp" ? [] : [{ offset: at.ports + ownPort, size: 2, value: WIREGUARD_PORT }];
    const protocol: PacketField = { offset: at.protocol, size: 1, value: mode === "esp" ? ESP : UDP };
    return scope.use(openDeviceTap(host, matchAll([protocol, { offset: address, size: 4, value: lastWord }, ...port])));
  };
  const outbound = tap(at.to, 0);
  const inbound = tap(at.from, 2);
  const states = () => (mode === "esp" ? core.namespaces.host.ipsec.read(true)?.states : undefined) ?? new Map();
  const decrypted = () =>
    [...states().values()].reduce((sum, state) => sum + (state.src === peer ? state.packets : 0), 0);
  const failures = () => statOf(readFileIfAny("/proc/self/net/xfrm_stat") ?? "", "XfrmInStateProtoError");
  const before = { decrypted: decrypted(), failures: failures() };
  return () => {
    const received = inbound.read().flatMap(({ data, outgoing }) => (outgoing ? [] : (parseIpPacket(data) ?? [])));
    const [network] = encryptedBy(core, mode);
    const keys = network && encryption.keysInUse(network.spec)(peer);
    const known = states();
    const isUnknown = ({ address, payload }: (typeof received)[number]) =>
      payload.length >= 4 && !known.has(stateId({ dst: address, spi: payload.readUInt32BE() }));
    return {
      peer,
      sent: outbound.read().some(({ outgoing }) => outgoing),
      received: received.length > 0,
      decrypted: decrypted() > before.decrypted,
      hasSendKey: Boolean(keys?.sends),
      wrongKey: mode === "esp" ? received.some(isUnknown) || failures() > before.failures : !keys?.sends,
    };
  };
}

/**
 * The probes of `skein doctor` that need this module's state: gossip ports, listeners behind published ports, and DNS.
 */
import { plainIp, isLoopback } from "../../base/net/address.ts";
import { hostOfAddress } from "../../base/net/host-port.ts";
import { domainLabels, HTTPS_PROXY, isProxyNetwork } from "../../base/net/https-labels.ts";
import { lacksRoute } from "../../base/net/route-probe.ts";
import { dialTcp, GOSSIP_PORT, probePort } from "../../base/net/tcp-probe.ts";
import { boundSockets } from "../../kernel/sockets/sockdiag.ts";
import type { SandboxDns } from "../dns/sandbox-dns.ts";
import type { Core } from "../core.ts";
import type { GossipCluster } from "../discovery/cluster.ts";
import { type SandboxState, sandboxKey } from "../state.ts";
import type { GossipPorts, PortListeners, ResolverCheck } from "./types.ts";

const MAX_PEERS = 32;
const MAX_RESOLVERS = 16;
const pingTimeoutsMs = [500, 1_500, 4_000];
const RESOLVER = "127.0.0.11";

/**
 * Probes the gossip port of the managers, through which gossip is joined, and of the members that follow this host in
 * address order.
 */
export async function gossipPorts(
  cluster: Pick<GossipCluster, "gossip" | "isRemoved">,
  managers: readonly string[],
  dial = dialTcp,
): Promise<GossipPorts> {
  const { gossip } = cluster;
  if (!gossip) return { members: 0, peers: [] };
  const own = gossip.address;
  const live = gossip
    .members()
    .filter((it) => (it.state === "alive" || it.state === "suspect") && !cluster.isRemoved(it));
  const nameAt = new Map(live.toSorted((a, b) => b.sinceMs - a.sinceMs).map(({ address, name }) => [address, name]));
  const following = [...nameAt.keys()].sort((a, b) => Number(a < own) - Number(b < own) || (a < b ? -1 : 1));
  const addresses = [...new Set([...managers.map(hostOfAddress), ...following])].filter((address) => address !== own);
  const responds = async (name: string) => {
    for (const ms of pingTimeoutsMs) if (await gossip.ping(name, ms)) return true;
    return false;
  };
  const peers = await Promise.all(
    addresses.slice(0, MAX_PEERS).map(async (address) => {
      const name = nameAt.get(address);
      const [tcp, udp] = await Promise.all([probePort(address, GOSSIP_PORT, dial), name ? responds(name) : undefined]);
      const noRoute = tcp === "nothing" && (await lacksRoute(address, GOSSIP_PORT));
      return { address, tcp, ...(udp !== undefined && { udp }), ...(noRoute && { noRoute }) };
    }),
  );
  return { members: nameAt.size, peers };
}

type Bound = { readonly address: string; readonly port: number };

/**
 * Lists a sandbox's published ports. `at` is the only address at which a port's traffic arrives, or "" if that is
 * unknown.
 */
function portsOf({ ports, endpoints, policy }: SandboxState, proxyNetworkId: string | undefined) {
  const onHost = ports.map(({ protocol, hostPort, containerPort }) => ({
    protocol,
    published: hostPort,
    target: containerPort,
    at: "",
  }));
  const onMesh = endpoints.flatMap(({ service, ipv4 }) =>
    (service?.ingressPorts ?? []).map(({ protocol, publishedPort, targetPort }) => ({
      protocol,
      published: publishedPort,
      target: targetPort,
      at: plainIp(ipv4),
    })),
  );
  const proxied = endpoints
    .filter(({ networkId }) => networkId === proxyNetworkId)
    .flatMap(({ ipv4 }) =>
      domainLabels(policy?.labels).map(({ port }) => ({
        protocol: "tcp" as const,
        published: 443,
        target: port,
        at: plainIp(ipv4),
      })),
    );
  const published = new Map([...onHost, ...onMesh].map((port) => [`${port.published}/${port.protocol}`, port]));
  return [...published.values(), ...proxied];
}

/** Compares a sandbox's published ports with its sockets. SCTP is not checked. Pure. */
export function compareListeners(
  sandbox: SandboxState,
  bound: (protocol: "tcp" | "udp") => Bound[],
  proxyNetworkId?: string,
): PortListeners[] {
  return [...Map.groupBy(portsOf(sandbox, proxyNetworkId), ({ protocol }) => protocol)].flatMap(([protocol, ports]) => {
    if (protocol === "sctp") return [];
    const sockets = bound(protocol)
      .map(({ address, port }) => ({ address: address.replace(/^::ffff:/, ""), port }))
      .filter(({ address }) => address !== RESOLVER);
    const byPort = Map.groupBy(sockets, ({ port }) => port);
    const receives = (address: string, at: string) =>
      address === "0.0.0.0" || address === "::" || (at ? address === at : !isLoopback(address));
    const unserved = ports
      .filter(({ target, at }) => !byPort.get(target)?.some(({ address }) => receives(address, at)))
      .map(({ published, target }) => ({ published, target }));
    return { sandbox: sandbox.id, protocol, published: ports.length, unserved, sockets };
  });
}

/**
 * Compares the published ports of all containers with their sockets, except for tasks that are starting or draining.
 */
export function listeners(core: Core): PortListeners[] {
  const proxyNetwork = core.networks.named(HTTPS_PROXY).find(({ spec }) => isProxyNetwork(spec.labels));
  return [...core.sandboxes.values()].flatMap((sandbox) => {
    const ns = sandbox.kind === "container" && core.namespaces.find(sandboxKey(sandbox.id))?.ns;
    const isInService = sandbox.activity === "active" || sandbox.endpoints.every(({ service }) => !service);
    return ns && isInService
      ? compareListeners(sandbox, (protocol) => boundSockets(ns, protocol), proxyNetwork?.spec.id)
      : [];
  });
}

/** Checks that the embedded DNS servers of some containers respond. No query leaves the host. */
export async function checkResolvers(core: Core, names: SandboxDns): Promise<ResolverCheck> {
  const [{ respondsTo }, { openNamespace }] = await Promise.all([
    import("../trace/name-lookup.ts"),
    import("../probes/places.ts"),
  ]);
  const chosen = core.sandboxes
    .values()
    .filter(({ id }) => names.resolver(id) && core.namespaces.find(sandboxKey(id)))
    .map(({ id, endpoints }) => ({ id, name: endpoints.find(({ role }) => role === "user")?.name ?? id.slice(0, 12) }))
    .take(MAX_RESOLVERS)
    .toArray();
  const silent = await Promise.all(
    chosen.map(async ({ id, name }) => {
      using ns = openNamespace(core, sandboxKey(id));
      for (let attempt = 0; attempt < 2; attempt++) if (await respondsTo(ns, core.clock)) return [];
      return names.resolver(id) ? [name] : [];
    }),
  );
  return { asked: chosen.length, silent: silent.flat() };
}

/** Converts discovery data into the load balancer's inputs (`../balancer/types.ts`). Pure. */

import { plainIp } from "../../base/net/address.ts";
import { memoizeLast } from "../../base/collections/memo.ts";
import { subnetsOf } from "../../base/net/publish-labels.ts";
import { markOf } from "../balancer/mesh-task.ts";
import { localToTasks } from "../balancer/nft-fragments.ts";
import type {
  HostState,
  MeshBackend,
  MeshEntry,
  MeshHost,
  MeshIngressVeth,
  MeshPort,
  MeshSandbox,
  MeshTask,
  Protocol,
  VipService,
} from "../balancer/types.ts";
import type { EntryNode } from "../discovery/mesh-record.ts";
import type { Participant } from "../discovery/records.ts";
import { encryptionOf } from "../drivers/overlay.ts";
import { INGRESS_VETH_NAME, type IngressVeth, ingressVethMac, ingressVethOf } from "../plan/ingress-veth.ts";
import { bridgesOf } from "../plan/bridges.ts";
import { bridgeName, egressRoute, type PlanInputs } from "../plan/inputs.ts";
import { GATEWAY_BRIDGE, INGRESS_SANDBOX_ID, type NetworkState, type SandboxState } from "../state.ts";
import type { Balance } from "../types.ts";
import { balanceOf, eligible, hostAsClient } from "./balance.ts";
import type { Reach } from "./host-ports.ts";
import { type ServiceBackends, servicesOf, type TasksByService } from "./services.ts";

/**
 * Returns the virtual IPs of one overlay in one family. An entry keeps its object identity while its tasks are
 * unchanged.
 */
export function vipsOf(
  networkId: string,
  participants: readonly Participant[],
  family: 4 | 6 = 4,
  byId?: TasksByService,
): VipService[] {
  const byVip = new Map<string, ServiceBackends>();
  for (const service of servicesOf(participants, byId)) {
    const vip = family === 4 ? service.vip : service.vip6;
    if (!vip) continue;
    const known = byVip.get(vip);
    // During a rolling update one service may have two sets of ports.
    byVip.set(vip, known ? { ...service, backends: [...known.backends, ...service.backends] } : service);
  }
  return [...byVip.values()].map((service) => vipOf[family](service, networkId));
}

const vipIn = (family: 4 | 6) =>
  memoizeLast((service: ServiceBackends, networkId: string): VipService => {
    const field = family === 4 ? "address" : "address6";
    const balance = balanceOf(service.backends);
    const reachable = serving(service).filter((backend) => backend[field]);
    const tasks = eligible(reachable, balance);
    return {
      id: `${service.id}.${networkId.slice(0, 12)}`,
      vip: family === 4 ? service.vip : service.vip6,
      backends: tasks.map((backend) => backend[field]),
      ...(balance === "client" && {
        sticky: tasks.map((backend) => ({ task: backend.task, address: backend[field] })),
      }),
    };
  });
const vipOf = { 4: vipIn(4), 6: vipIn(6) };

/** Returns the overlays whose virtual IPs a container can reach. */
export function callableNetworks(world: PlanInputs, sandbox: SandboxState): string[] {
  if (sandbox.kind !== "container") return [];
  return sandbox.endpoints.flatMap(({ networkId }) => {
    const spec = world.networks.get(networkId)?.spec;
    return spec?.driver === "overlay" && !spec.ingress ? [networkId] : [];
  });
}

const serving = (service: ServiceBackends) => service.backends.filter((backend) => !backend.draining);

/**
 * Returns the routing mesh ports that this node serves, with their backends.
 *
 * Tasks may disagree about a port's options during a service update, or when a node that lacks Skein's options
 * announced them. The more restrictive setting wins: if any task is bound, the port is bound to the addresses of all
 * bound tasks, and if any task is local, the port is local.
 */
export function meshPorts(
  participants: readonly Participant[],
  entryNodes: ReadonlyMap<string, EntryNode>,
  returnsHere: boolean,
): MeshPort[] {
  const ports = new Map<string, TaskedPort>();
  for (const service of servicesOf(participants)) {
    for (const { protocol, publishedPort, bound, local: onlyLocal } of service.ports) {
      const key = `${protocol} ${String(publishedPort).padStart(5, "0")}`;
      const port: TaskedPort = ports.get(key) ?? {
        protocol,
        publishedPort,
        bound: undefined,
        local: false,
        balance: undefined,
        backends: new Map(),
      };
      ports.set(key, port);
      if (bound) port.bound = [...(port.bound ?? []), ...bound];
      if (onlyLocal) port.local = true;
      port.balance = balanceOf([port, ...service.backends]);
      for (const { task, address, local, owner, acceptProxyPorts, masquerade, localAddresses } of serving(service)) {
        if (port.backends.has(address)) continue;
        const acceptProxyPort = acceptProxyPorts.get(publishedPort);
        const entry = entryNodes.get(owner);
        const returnsToEntry = !masquerade && (local ? returnsHere : (entry?.returns ?? false));
        port.backends.set(address, {
          task,
          address,
          local,
          returnsToEntry,
          ...(returnsToEntry && (local || entry?.leg !== undefined) && { returnsToLeg: true }),
          ...(returnsToEntry && localAddresses && { localAddresses }),
          ...(acceptProxyPort !== undefined && { acceptProxyPort }),
        });
      }
    }
  }
  return [...ports]
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .flatMap(([, { protocol, publishedPort, bound, local: onlyLocal, balance, backends: byAddress }]) => {
      const all = [...byAddress.values()];
      const chosen = onlyLocal ? all.filter(({ local }) => local) : eligible(all, balance);
      // Without a local task the port is not published, so the host refuses connections.
      if (onlyLocal && chosen.length === 0) return [];
      const backends = chosen.map(({ local: _, task: __, ...backend }) => backend);
      const sticky = balance === "client" && chosen.map(({ task, address }) => ({ task, address }));
      const options = { ...(bound && { bound: [...new Set(bound)].sort() }), ...(sticky && { sticky }) };
      return [{ protocol, publishedPort, backends, ...options }];
    });
}

interface TaskedPort {
  readonly protocol: Protocol;
  readonly publishedPort: number;
  bound: readonly string[] | undefined;
  local: boolean;
  balance: Balance | undefined;
  /** The port's tasks, keyed by address. */
  readonly backends: Map<string, MeshBackend & { readonly local: boolean; readonly task: string }>;
}

/** The ingress network of this host, if it has one. */
export function ingressOf(world: PlanInputs): NetworkState | undefined {
  for (const network of world.networks.others()) if (network.spec.ingress) return network;
  return undefined;
}

function gatewayBridgeOf(world: PlanInputs): { name: string; subnet: string } | undefined {
  const network = world.networks.named(GATEWAY_BRIDGE).find(({ spec }) => spec.driver === "bridge");
  return network && { name: bridgeName(network), subnet: network.spec.ipam.config[0]?.subnet ?? "" };
}

/** Returns the devices and addresses of ingress_sbox, or undefined until both of its endpoints exist. */
export function meshSandboxOf(world: PlanInputs) {
  const sandbox = world.sandboxes.get(INGRESS_SANDBOX_ID);
  const ingress = sandbox?.endpoints.find((endpoint) => endpoint.role === "lb");
  const gateway = sandbox?.endpoints.find((endpoint) => endpoint.role === "gateway");
  return ingress && gateway ? { ingress, gateway } : undefined;
}

export function meshHost(world: PlanInputs, ports: readonly MeshPort[]): MeshHost | undefined {
  const ends = meshSandboxOf(world);
  const bridge = gatewayBridgeOf(world);
  const leg = ingressVethOf(world);
  // Connections through the ingress veth outlive their port and still need the table.
  if (!ends || !bridge || (ports.length === 0 && !leg)) return undefined;
  return {
    bridge: bridge.name,
    bridgeSubnet: bridge.subnet,
    sandbox: plainIp(ends.gateway.ipv4),
    ingressSubnet: ingressOf(world)?.spec.ipam.config[0]?.subnet ?? "",
    ...(leg && { leg: meshIngressVeth(world, leg, ports) }),
    ports: ports.map(({ protocol, publishedPort, bound, sticky }) => ({
      protocol,
      publishedPort,
      ...(bound && { bound: subnetsOf(bound, 4) }),
      ...(sticky && { isSticky: true }),
    })),
  };
}

/** Selects the traffic for the ingress veth: external clients, on ports whose tasks can all reply to the veth. */
function meshIngressVeth(
  world: PlanInputs,
  { network, routing, subnet }: IngressVeth,
  ports: readonly MeshPort[],
): MeshIngressVeth {
  const bridges = bridgesOf(world).networks.flatMap(({ spec }) => spec.ipam.config.map((pool) => pool.subnet));
  return {
    device: INGRESS_VETH_NAME,
    mark: routing.mark,
    mask: routing.mask,
    near: subnetsOf(["127.0.0.0/8", subnet, ...bridges], 4),
    localToTasks: localToTasks(ports),
    ...(encryptionOf(network.spec) === "esp" && { excludesHost: true }),
    ports: ports
      .filter(({ backends }) => backends.length > 0 && backends.every(({ returnsToLeg }) => returnsToLeg === true))
      .map(({ protocol, publishedPort, backends, sticky }) => ({
        protocol,
        publishedPort,
        tasks: backends.map(({ address }) => address),
        ...(sticky && { sticky }),
      })),
  };
}

export function meshSandbox(world: PlanInputs, ports: readonly MeshPort[]): MeshSandbox | undefined {
  const ends = meshSandboxOf(world);
  const bridge = gatewayBridgeOf(world);
  if (!ends || !bridge) return undefined;
  return {
    ingressDevice: ends.ingress.ifName,
    ingressAddress: plainIp(ends.ingress.ipv4),
    gatewayDevice: ends.gateway.ifName,
    gatewaySubnet: bridge.subnet,
    ports,
    ...(ports.some(({ sticky }) => sticky) && {
      affinity: { host: hostAsClient(world), ingressSubnet: ingressOf(world)?.spec.ipam.config[0]?.subnet ?? "" },
    }),
  };
}

/**
 * Returns the mesh entry of every Skein node; replies to a node's clients return through it. Addresses and MACs are
 * deduplicated, and the latest announcement wins: a host that lost its state is also listed under its old name for a
 * while.
 */
export function meshEntries(world: PlanInputs, entryNodes: ReadonlyMap<string, EntryNode>): readonly MeshEntry[] {
  const own = meshSandboxOf(world)?.ingress;
  return entriesWith(entryNodes, own?.ipv4, own?.mac);
}

const entriesWith = memoizeLast((entryNodes: ReadonlyMap<string, EntryNode>, ownIpv4?: string, ownMac?: string) => {
  const announced: MeshEntry[] = [...entryNodes.values()].map(({ address, mac, leg }) => ({
    address,
    mac,
    ...(leg !== undefined && { leg }),
  }));
  if (ownIpv4 !== undefined && ownMac !== undefined) {
    announced.push({ address: plainIp(ownIpv4), mac: ownMac, leg: ingressVethMac(ownMac) });
  }
  const seen = new Set<string | number>();
  const entries = announced.reverse().filter(({ address, mac, leg }) => {
    // These are keys of nftables maps, and the kernel refuses a whole table for one duplicate.
    const keys = [markOf({ address }), mac, ...(leg === undefined ? [] : [leg])];
    const isNew = leg !== mac && !keys.some((key) => seen.has(key));
    if (isNew) for (const key of keys) seen.add(key);
    return isNew;
  });
  return entries.sort((a, b) => (a.address < b.address ? -1 : 1));
});

/**
 * Returns a task's part of the mesh, or undefined if it publishes no mesh port. `proxyOf` gives the local proxy port
 * for a published port that uses the PROXY protocol.
 */
export function meshTask(
  world: PlanInputs,
  sandbox: SandboxState,
  entries: readonly MeshEntry[],
  kernel: Pick<MeshTask, "egressHook" | "socketLookup">,
  proxyOf: (publishedPort: number) => number | undefined,
): MeshTask | undefined {
  const network = ingressOf(world);
  const endpoint = sandbox.endpoints.find(({ networkId, role }) => role === "user" && networkId === network?.spec.id);
  const ports = endpoint?.service?.ingressPorts ?? [];
  if (!network || !endpoint || ports.length === 0) return undefined;
  const out = egressRoute(world, sandbox)?.endpoint ?? endpoint;
  return {
    ingressDevice: endpoint.ifName,
    ingressAddress: plainIp(endpoint.ipv4),
    ingressSubnet: network.spec.ipam.config[0]?.subnet ?? "",
    defaultSource: plainIp(out.ipv4 || endpoint.ipv4),
    defaultDevice: out.ipv4 ? out.ifName : endpoint.ifName,
    ports: ports.flatMap(({ protocol, publishedPort, targetPort, proxy }) => {
      // A task that expects a PROXY header must never get a connection without one.
      const leadsTo = proxy ? (protocol === "tcp" ? proxyOf(publishedPort) : undefined) : targetPort;
      return leadsTo === undefined ? [] : [{ protocol, publishedPort, targetPort: leadsTo }];
    }),
    acceptProxyPorts: ports.flatMap(({ acceptProxyPort }) => acceptProxyPort ?? []),
    entries,
    ...kernel,
  };
}

/**
 * Returns the target addresses of an owner's published ports. An owner that is not a container is the routing mesh,
 * reached at `ingress_sbox` over IPv4.
 */
export function reachOf(world: PlanInputs, owner: string): Reach {
  const sandbox = world.sandboxes.get(owner);
  if (!sandbox) return { ipv4: plainIp(meshSandboxOf(world)?.gateway.ipv4 ?? "127.0.0.1"), ipv6: "", lingers: true };
  const out = egressRoute(world, sandbox)?.endpoint;
  return { ipv4: plainIp(out?.ipv4 ?? ""), ipv6: plainIp(out?.ipv6 ?? "") };
}

/** Returns the published ports of local containers and the host's bridges, or undefined if no port is published. */
export function hostState(world: PlanInputs): HostState | undefined {
  const ports: { protocol: Protocol; hostIp: string; hostPort: number; address: string; containerPort: number }[] = [];
  for (const sandbox of world.sandboxes.values()) {
    if (sandbox.ports.length === 0) continue;
    const out = egressRoute(world, sandbox)?.endpoint;
    for (const { protocol, hostIp, hostPort, containerPort } of sandbox.ports) {
      const address = plainIp((hostIp.includes(":") ? out?.ipv6 : out?.ipv4) ?? "");
      if (address && hostPort !== 0) ports.push({ protocol, hostIp, hostPort, address, containerPort });
    }
  }
  return ports.length > 0 ? { bridges: hostBridges(world), ports } : undefined;
}

export function hostBridges(world: PlanInputs): HostState["bridges"] {
  const { networks, names } = bridgesOf(world);
  return networks.map(({ spec }, n) => ({
    name: names[n] ?? "",
    subnets: spec.ipam.config.map((pool) => pool.subnet),
  }));
}

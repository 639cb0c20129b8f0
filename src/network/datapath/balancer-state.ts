/** From discovery to what the balancer is asked for, in its own words. Pure. */
import { plainIp } from "../../base/net/address.ts";
import { memoizeLast } from "../../base/collections/memo.ts";
import { subnetsOf } from "../../base/net/publish-labels.ts";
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
import { type IngressVeth, ingressVethMac, INGRESS_VETH_NAME, ingressVethOf } from "../plan/ingress-veth.ts";
import { bridgesOf } from "../plan/bridges.ts";
import { bridgeName, type PlanInputs, egressRoute } from "../plan/inputs.ts";
import { GATEWAY_BRIDGE, INGRESS_SANDBOX_ID, type NetworkState, type SandboxState } from "../state.ts";
import type { Reach } from "./host-ports.ts";
import { type ServiceBackends, servicesOf } from "./services.ts";

/** The virtual addresses of one overlay network in one family; each is the same object for as long as its tasks are. */
export function vipsOf(networkId: string, participants: readonly Participant[], family: 4 | 6 = 4): VipService[] {
  const byVip = new Map<string, VipService>();
  for (const service of servicesOf(participants)) {
    const one = vipOf[family](service, networkId);
    if (!one.vip) continue;
    const known = byVip.get(one.vip);
    // One service, two sets of ports: a rolling update on its way.
    byVip.set(one.vip, known ? { ...one, backends: [...known.backends, ...one.backends] } : one);
  }
  return [...byVip.values()];
}

const vipIn = (family: 4 | 6) =>
  memoizeLast(
    (service: ServiceBackends, networkId: string): VipService => ({
      id: `${service.id}.${networkId.slice(0, 12)}`,
      vip: family === 4 ? service.vip : service.vip6,
      backends: serving(service).flatMap(({ address, address6 }) => (family === 4 ? address : address6) || []),
    }),
  );
const vipOf = { 4: vipIn(4), 6: vipIn(6) };

/** The overlays whose virtual addresses a container can call. */
export function callableNetworks(world: PlanInputs, sandbox: SandboxState): string[] {
  if (sandbox.kind !== "container") return [];
  return sandbox.endpoints.flatMap(({ networkId }) => {
    const spec = world.networks.get(networkId)?.spec;
    return spec?.driver === "overlay" && !spec.ingress ? [networkId] : [];
  });
}

const serving = (service: ServiceBackends) => service.backends.filter((backend) => !backend.draining);

/**
 * The published ports of the mesh that this node answers on, and where their tasks are.
 *
 * Tasks may differ about a port while their service is updated, or because some were told by nodes that do not know our
 * options. Whoever closes goes before who opens: one that is bound binds all, each to the addresses of all that are;
 * one that is local makes all of them so.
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
        backends: new Map(),
      };
      ports.set(key, port);
      if (bound) port.bound = [...(port.bound ?? []), ...bound];
      if (onlyLocal) port.local = true;
      for (const { address, local, owner, headed, masquerade, localAddresses } of serving(service)) {
        if (port.backends.has(address)) continue;
        const headedPort = headed.get(publishedPort);
        const entry = entryNodes.get(owner);
        const returnsToEntry = !masquerade && (local ? returnsHere : (entry?.returns ?? false));
        port.backends.set(address, {
          address,
          local,
          returnsToEntry,
          ...(returnsToEntry && (local || entry?.leg !== undefined) && { returnsToLeg: true }),
          ...(returnsToEntry && localAddresses && { localAddresses }),
          ...(headedPort !== undefined && { headedPort }),
        });
      }
    }
  }
  return [...ports]
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .flatMap(([, { protocol, publishedPort, bound, local: onlyLocal, backends: byAddress }]) => {
      const all = [...byAddress.values()];
      const chosen = onlyLocal ? all.filter(({ local }) => local) : all;
      // Without a task here it is as if nobody listened: the host itself refuses.
      if (onlyLocal && chosen.length === 0) return [];
      const backends = chosen.map(({ local: _, ...backend }) => backend);
      return [{ protocol, publishedPort, backends, ...(bound && { bound: [...new Set(bound)].sort() }) }];
    });
}

interface TaskedPort {
  readonly protocol: Protocol;
  readonly publishedPort: number;
  bound: readonly string[] | undefined;
  local: boolean;
  /** By address. */
  readonly backends: Map<string, MeshBackend & { readonly local: boolean }>;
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

/** The mesh's sandbox on this host: its devices and addresses; undefined until both are there. */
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
  // Connections by the leg end later than their port, and their packets are ours as long.
  if (!ends || !bridge || (ports.length === 0 && !leg)) return undefined;
  return {
    bridge: bridge.name,
    bridgeSubnet: bridge.subnet,
    sandbox: plainIp(ends.gateway.ipv4),
    ingressSubnet: ingressOf(world)?.spec.ipam.config[0]?.subnet ?? "",
    ...(leg && { leg: meshLeg(world, leg, ports) }),
    ports: ports.map(({ protocol, publishedPort, bound }) => ({
      protocol,
      publishedPort,
      ...(bound && { bound: subnetsOf(bound, 4) }),
    })),
  };
}

/** What goes by the host's own leg: ports all of whose tasks can answer to it, whoever asks from beyond this host. */
function meshLeg(world: PlanInputs, { routing, subnet }: IngressVeth, ports: readonly MeshPort[]): MeshIngressVeth {
  const bridges = bridgesOf(world).networks.flatMap(({ spec }) => spec.ipam.config.map((pool) => pool.subnet));
  return {
    device: INGRESS_VETH_NAME,
    mark: routing.mark,
    mask: routing.mask,
    near: subnetsOf(["127.0.0.0/8", subnet, ...bridges], 4),
    localToTasks: localToTasks(ports),
    ports: ports
      .filter(({ backends }) => backends.length > 0 && backends.every(({ returnsToLeg }) => returnsToLeg === true))
      .map(({ protocol, publishedPort, backends }) => ({
        protocol,
        publishedPort,
        tasks: backends.map(({ address }) => address),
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
  };
}

/**
 * Every Skein node's entry into the mesh: where replies to clients of that node go back through. No address and no MAC comes twice:
 * a host that came back with nothing left is told of under its former name, too, for a while. The last word counts.
 */
export function meshEntries(world: PlanInputs, entryNodes: ReadonlyMap<string, EntryNode>): readonly MeshEntry[] {
  const own = meshSandboxOf(world)?.ingress;
  return entriesWith(entryNodes, own?.ipv4, own?.mac);
}

const entriesWith = memoizeLast((entryNodes: ReadonlyMap<string, EntryNode>, ownIpv4?: string, ownMac?: string) => {
  const told: MeshEntry[] = [...entryNodes.values()].map(({ address, mac, leg }) => ({
    address,
    mac,
    ...(leg !== undefined && { leg }),
  }));
  if (ownIpv4 !== undefined && ownMac !== undefined) {
    told.push({ address: plainIp(ownIpv4), mac: ownMac, leg: ingressVethMac(ownMac) });
  }
  const seen = new Set<string>();
  const entries = told.reverse().filter(({ address, mac }) => {
    const isNew = !seen.has(address) && !seen.has(mac);
    if (isNew) seen.add(address).add(mac);
    return isNew;
  });
  return entries.sort((a, b) => (a.address < b.address ? -1 : 1));
});

/**
 * A task's half of the mesh; undefined for containers without published ports there. `proxyOf`: where connections to a
 * port that speaks the PROXY protocol are taken.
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
      // Where a header is expected, nothing comes without one.
      const leadsTo = proxy ? (protocol === "tcp" ? proxyOf(publishedPort) : undefined) : targetPort;
      return leadsTo === undefined ? [] : [{ protocol, publishedPort, targetPort: leadsTo }];
    }),
    headed: ports.flatMap(({ headedPort }) => headedPort ?? []),
    entries,
    ...kernel,
  };
}

/** Where a container's published ports lead. An owner that is none, the routing mesh, is reached in `ingress_sbox` over IPv4. */
export function reachOf(world: PlanInputs, owner: string): Reach {
  const sandbox = world.sandboxes.get(owner);
  if (!sandbox) return { ipv4: plainIp(meshSandboxOf(world)?.gateway.ipv4 ?? "127.0.0.1"), ipv6: "", lingers: true };
  const out = egressRoute(world, sandbox)?.endpoint;
  return { ipv4: plainIp(out?.ipv4 ?? ""), ipv6: plainIp(out?.ipv6 ?? "") };
}

/** Published ports of the host's own containers, and its bridges; undefined where there are no such ports. */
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
  if (ports.length === 0) return undefined;
  const { networks, names } = bridgesOf(world);
  const bridges = networks.map(({ spec }, n) => ({
    name: names[n] ?? "",
    subnets: spec.ipam.config.map((pool) => pool.subnet),
  }));
  return { bridges, ports };
}

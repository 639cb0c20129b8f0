/**
 * Plans the ingress veth: a veth pair between the host (`veth-ingress`) and the ingress network's bridge, through which
 * the routing mesh reaches tasks without passing `ingress_sbox` (balancer/mesh-host.ts). Its traffic has an fwmark, and
 * a policy rule selects a dedicated routing table, because the main table may route the subnet elsewhere or not at all.
 *
 * It is created only with the first published port: its chains see every packet of the host, and any policy rule makes
 * the kernel consult two tables per route lookup. It stays after the last port, because connections outlive their port.
 *
 * The host must not be reachable through it. It has no address in the network and does not respond to ARP. Its own ARP
 * requests use a link-local source, so that tasks do not associate its MAC with an ingress address that equals one of
 * the host's. The node's address on the network stays with the sandbox, which receives the replies of Docker's tasks.
 * The veth's MAC is the sandbox's with one more bit set, and is announced in the node's mesh entry; two ports with the
 * same MAC on one bridge would take each other's frames.
 *
 * The veth exists because the detour through `ingress_sbox` costs more than all firewall rules together.
 */
import { formatSubnet, parseCidr } from "../../base/net/address.ts";
import { parseOverlay } from "../drivers/overlay.ts";
import { INGRESS_SANDBOX_ID, type NetworkState, overlayKey } from "../state.ts";
import type { MeshRouting } from "../types.ts";
import { neighbourTimeouts } from "./sandbox.ts";
import { ALIAS_PREFIX, MIN_IPV6_MTU, type NamespacePlan, type PlannedLink } from "./types.ts";
import type { PlanInputs } from "./inputs.ts";

export interface IngressVeth {
  readonly network: NetworkState;
  readonly routing: MeshRouting;
  readonly mac: string;
  /** CIDR of the ingress network. */
  readonly subnet: string;
}

/** The name of the host end. Network managers are usually configured to ignore `veth*`. */
export const INGRESS_VETH_NAME = "veth-ingress";
export const INGRESS_VETH_PEER_NAME = "veth-host";
/** The source address of its ARP requests: link-local, and the same on every host. */
const arpSource = { address: "169.254.51.1", prefix: 32, scope: "link" } as const;

export const defaultRouting: MeshRouting = { mark: 0x50000000, mask: 0xf0000000, table: 5100 };
/** The policy rule's priority. It can precede other fwmark rules, because no other traffic has this mark. */
const PRIORITY = 51;

/** Derives the veth's MAC from that of ingress_sbox, by changing 02:… to 06:…. No other Skein MAC has that prefix. */
export const ingressVethMac = (mac: string): string => `06${mac.slice(2)}`;

/**
 * Describes the ingress veth. Returns undefined if it is disabled, if `ingress_sbox` is missing, or if the ingress
 * network has more than one bridge.
 */
export function ingressVethOf({
  networks,
  sandboxes,
  withoutIngressVeth,
  meshRouting: routing = defaultRouting,
}: PlanInputs): IngressVeth | undefined {
  const sandbox = sandboxes.get(INGRESS_SANDBOX_ID);
  const entry = sandbox?.endpoints.find(({ role }) => role === "lb");
  const network = entry && networks.get(entry.networkId);
  const pools = network?.spec.ipam.config.filter(({ subnet }) => !subnet.includes(":")) ?? [];
  const subnet = parseCidr(pools[0]?.subnet ?? "")?.subnet;
  if (withoutIngressVeth || !sandbox?.path || !entry || !network?.spec.ingress || !subnet || pools.length !== 1)
    return undefined;
  return routing ? { network, routing, mac: ingressVethMac(entry.mac), subnet: formatSubnet(subnet) } : undefined;
}

/** Plans the bridge end, whose creation creates the pair. */
export function ingressVethOnBridge(world: PlanInputs, { spec }: NetworkState): PlannedLink[] {
  const leg = spec.ingress ? ingressVethOf(world) : undefined;
  if (!leg || leg.network.spec.id !== spec.id) return [];
  return [
    {
      kind: "veth",
      name: INGRESS_VETH_PEER_NAME,
      mtu: parseOverlay(spec, world).mtu,
      master: "br0",
      isolated: false,
      alias: `${ALIAS_PREFIX}the host's leg in network ${spec.name}`,
      inner: { namespace: "host", name: INGRESS_VETH_NAME, mac: leg.mac },
    },
  ];
}

/** Plans the host end. */
export function ingressVethOnHost(
  world: PlanInputs,
): Pick<NamespacePlan, "links" | "addrs" | "routes" | "rules" | "sysctls" | "ownTable"> {
  const leg = ingressVethOf(world);
  const { mark, mask, table } = leg?.routing ?? (world.meshRouting || defaultRouting);
  if (!leg) return { links: [], addrs: [], routes: [], rules: [], sysctls: {}, ownTable: table };
  const { spec } = leg.network;
  const { mtu } = parseOverlay(spec, world);
  const of = `net.ipv4.conf.${INGRESS_VETH_NAME}`;
  return {
    links: [
      {
        kind: "inner",
        name: INGRESS_VETH_NAME,
        mac: leg.mac,
        mtu,
        outer: { namespace: overlayKey(spec.id), name: INGRESS_VETH_PEER_NAME },
      },
    ],
    addrs: [{ link: INGRESS_VETH_NAME, ...arpSource }],
    routes: [{ family: 4, dst: leg.subnet, link: INGRESS_VETH_NAME, table }],
    rules: [{ family: 4, priority: PRIORITY, mark, mask, table, asKernel: true }],
    sysctls: {
      // Include the fwmark in reverse path lookups, so that replies pass even a strict filter. If the host's own marks
      // replace Skein's, any route to the source is enough.
      [`${of}.src_valid_mark`]: "1",
      [`${of}.rp_filter`]: "2",
      [`${of}.arp_ignore`]: "8",
      [`${of}.arp_announce`]: "2",
      ...(mtu >= MIN_IPV6_MTU && { [`net.ipv6.conf.${INGRESS_VETH_NAME}.disable_ipv6`]: "1" }),
      ...neighbourTimeouts(INGRESS_VETH_NAME, ["ipv4"]),
    },
    ownTable: table,
  };
}

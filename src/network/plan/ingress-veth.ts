/**
 * The host's own leg in the ingress network: a pair between the host (`veth-ingress`) and the network's switch, by which
 * the routing mesh sends to tasks without passing `ingress_sbox` (balancer/mesh-host.ts). What goes there is marked, and a
 * rule leads marked packets to a routing table of the leg's own: the host's main table may have other plans for the
 * subnet, or none.
 *
 * It comes with the first published port: its chains see every packet of the host, and from the first routing rule on the kernel
 * asks two tables for each route. It stays after the last, because connections end later than their port.
 *
 * Nobody is to talk to the host by it. It has no address on the network and answers no ARP; its own questions are asked
 * from an address that means nothing to anybody, lest the tasks here take the leg's MAC for that of whoever has one of
 * the host's addresses on the network. The node's address there stays the sandbox's, which gets the replies of Docker's
 * tasks. The leg's MAC is the sandbox's with one bit more, announced with the node's entry: two devices with one MAC on one bridge take
 * each other's frames.
 */
import { formatSubnet, parseCidr } from "../../base/net/address.ts";
import { parseOverlay } from "../drivers/overlay.ts";
import { INGRESS_SANDBOX_ID, type NetworkState, overlayKey } from "../state.ts";
import type { MeshRouting } from "../types.ts";
import { neighbourTimeouts } from "./sandbox.ts";
import { ALIAS_PREFIX, type NamespacePlan, type PlannedLink } from "./types.ts";
import type { PlanInputs } from "./inputs.ts";

export interface IngressVeth {
  readonly network: NetworkState;
  readonly routing: MeshRouting;
  readonly mac: string;
  /** CIDR of the ingress network. */
  readonly subnet: string;
}

/** Of the host's half. Programs that manage devices are mostly told to leave `veth*` alone. */
export const INGRESS_VETH_NAME = "veth-ingress";
export const INGRESS_VETH_PEER_NAME = "veth-host";
/** Link-local, and the same on every host. */
const asks = { address: "169.254.51.1", prefix: 32, scope: "link" } as const;

export const defaultRouting: MeshRouting = { mark: 0x50000000, mask: 0xf0000000, table: 5100 };
const IPV6_MTU = 1280;
/** Of the rule: before those of whoever routes by other marks, as this one is never on anybody else's packets. */
const PRIORITY = 51;

/** The leg's MAC: that of its node's ingress_sbox, 02:…, as 06:…: no other of ours begins so. */
export const ingressVethMac = (mac: string): string => `06${mac.slice(2)}`;

/** Undefined without `ingress_sbox`, and where the ingress network is more than one switch. */
export function ingressVethOf({
  networks,
  sandboxes,
  legless,
  meshRouting: routing = defaultRouting,
}: PlanInputs): IngressVeth | undefined {
  const sandbox = sandboxes.get(INGRESS_SANDBOX_ID);
  const entry = sandbox?.endpoints.find(({ role }) => role === "lb");
  const network = entry && networks.get(entry.networkId);
  const pools = network?.spec.ipam.config.filter(({ subnet }) => !subnet.includes(":")) ?? [];
  const subnet = parseCidr(pools[0]?.subnet ?? "")?.subnet;
  if (legless || !sandbox?.path || !entry || !network?.spec.ingress || !subnet || pools.length !== 1) return undefined;
  return routing ? { network, routing, mac: ingressVethMac(entry.mac), subnet: formatSubnet(subnet) } : undefined;
}

/** The switch's half, which makes both. */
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

/** The host's half. */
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
    addrs: [{ link: INGRESS_VETH_NAME, ...asks }],
    routes: [{ family: 4, dst: leg.subnet, link: INGRESS_VETH_NAME, table }],
    rules: [{ family: 4, priority: PRIORITY, mark, mask, table, asKernel: true }],
    sysctls: {
      // Answers are looked up by their mark, so that also a strict filter sees that they come from where tasks are. Where
      // the host's own marks replace ours, any way to their source is enough.
      [`${of}.src_valid_mark`]: "1",
      [`${of}.rp_filter`]: "2",
      [`${of}.arp_ignore`]: "8",
      [`${of}.arp_announce`]: "2",
      // On smaller devices the kernel has no IPv6 to switch off.
      ...(mtu >= IPV6_MTU && { [`net.ipv6.conf.${INGRESS_VETH_NAME}.disable_ipv6`]: "1" }),
      ...neighbourTimeouts(INGRESS_VETH_NAME, ["ipv4"]),
    },
    ownTable: table,
  };
}

/**
 * What the controller knows: networks, sandboxes and their endpoints. Plans are computed from this and from
 * the gossip tables, nothing else. Everything here is JSON, so that it can be kept and read back.
 */
import type { NameLink, NetworkSpec, PublishedPort, SandboxRequest, ServiceBinding } from "./types.ts";

export interface NetworkState {
  spec: NetworkSpec;
  /** Subnets were asked for by the user; only then may containers ask for addresses. */
  userSubnets: boolean;
  /** The bridge, or the VLAN device below a macvlan network, was there before us and outlives the network. */
  bridgeByUser: boolean;
  /** This node's load balancer address, CIDR; swarm networks only. */
  lbAddress?: string | undefined;
}

/**
 * "container": what users see. "lb": the balancer sandbox of an overlay network on this node,
 * "ingress": that of the ingress network, which has a way to the host too.
 */
export type SandboxKind = "container" | "lb" | "ingress";
export type Activity = "active" | "draining" | "inactive";

export interface ResolverPorts {
  readonly udp: number;
  readonly tcp: number;
}

export interface SandboxState {
  id: string;
  kind: SandboxKind;
  request: SandboxRequest;
  /** Where its namespace is pinned; undefined in host mode. */
  path?: string | undefined;
  activity: Activity;
  endpoints: EndpointState[];
  ports: PublishedPort[];
  /** Where its DNS server listens: a later daemon listens there again, and the tables that lead there stay. */
  resolver?: ResolverPorts | undefined;
  /** A process in it may administer its network. */
  handedOver?: boolean | undefined;
}

export interface EndpointState {
  id: string;
  networkId: string;
  name: string;
  aliases: string[];
  /** In lower case. */
  links?: NameLink[] | undefined;
  /** Name inside the sandbox, "" where there is no device (host, none). */
  ifName: string;
  /** Name of the outer half of its veth pair, on the host or in the overlay's namespace. */
  outerName: string;
  mac: string;
  /** CIDR, "" where there is none. */
  ipv4: string;
  ipv6: string;
  service?: ServiceBinding | undefined;
  gatewayPriority?: number | undefined;
  /** Of its device, for which IFNAME stands. */
  sysctls?: Record<string, string> | undefined;
  /** Made by us to give the sandbox its way out, or as the network's own. */
  role: "user" | "gateway" | "lb";
}

/** Identifies a network namespace. "wireguard" is the one of `plan/wireguard-netns.ts`. */
export type NamespaceKey = "host" | "wireguard" | `overlay/${string}` | `sandbox/${string}`;

export const sandboxKey = (id: string): NamespaceKey => `sandbox/${id}`;
export const overlayKey = (networkId: string): NamespaceKey => `overlay/${networkId}`;

/** Id of the sandbox of the routing mesh on each node; Docker's name. */
export const INGRESS_SANDBOX_ID = "ingress-sbox";
export const lbSandboxId = (networkName: string): string => `lb-${networkName}`;
export const GATEWAY_BRIDGE = "docker_gwbridge";

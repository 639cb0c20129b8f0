/**
 * The controller's state: networks, sandboxes and their endpoints. Plans are computed only from this and the gossip
 * tables. All of it is JSON, so that it can be persisted.
 */
import type {
  IpamPool,
  NameLink,
  NetworkSpec,
  PublishedPort,
  SandboxPolicy,
  SandboxRequest,
  ServiceBinding,
} from "./types.ts";

export interface NetworkState {
  spec: NetworkSpec;
  /** The user configured the subnets. Only then may containers request addresses. */
  userSubnets: boolean;
  /** The bridge, or a macvlan network's VLAN device, existed before the network and outlives it. */
  bridgeByUser: boolean;
  /** This node's load balancer address, CIDR; swarm networks only. */
  lbAddress?: string | undefined;
  /** The settings that were last applied to the default bridge. They are unknown after an upgrade or a takeover. */
  addressSettings?: BridgeAddressSettings | undefined;
  /** The addresses (CIDR) that the default bridge had before it moved, until they are removed from the device. */
  formerAddresses?: string[] | undefined;
}

export interface BridgeAddressSettings {
  /** The pools that `bip`, `fixed-cidr` and their IPv6 counterparts name. */
  readonly pools: readonly IpamPool[];
  /** The value of `default-address-pools`. */
  readonly blocks: readonly { readonly base: string; readonly size: number }[];
}

/**
 * What a sandbox is for: a user's container, an overlay's load balancer on this node ("lb"), or the ingress network's
 * load balancer, which is also connected to the host.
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
  /** An inactive task has names while it waits for its first health check to pass; see `Participant.starting`. */
  isStarting?: true | undefined;
  endpoints: EndpointState[];
  ports: PublishedPort[];
  /** The ports of its DNS server. The next daemon reuses them, so that the redirect table stays valid. */
  resolver?: ResolverPorts | undefined;
  /** Whether a process in the sandbox may administer its network; see `reconcile/net-admin.ts`. */
  handedOver?: boolean | undefined;
  /**
   * Whether the sandbox has ::1 even without an IPv6 network. A sandbox of an earlier version must not gain that
   * address: `localhost` resolves to ::1 there, and its health checks would start to fail.
   */
  keepsLoopback6?: boolean | undefined;
  /** The identity and labels that network policy uses. The object is replaced as a whole when the labels change. */
  policy?: SandboxPolicy | undefined;
}

export interface EndpointState {
  id: string;
  networkId: string;
  name: string;
  aliases: string[];
  /** The aliases that this container uses for other containers (`--link`), in lower case. */
  links?: NameLink[] | undefined;
  /** Name inside the sandbox, "" where there is no device (host, none). */
  ifName: string;
  /** The name of the outer veth end, on the host or in the overlay's namespace. */
  outerName: string;
  mac: string;
  /** The address in CIDR notation, or "" if there is none. */
  ipv4: string;
  ipv6: string;
  service?: ServiceBinding | undefined;
  gatewayPriority?: number | undefined;
  /** Per-interface sysctls, in which IFNAME stands for the interface. */
  sysctls?: Record<string, string> | undefined;
  /** "gateway": added for external connectivity. "lb": the network's load balancer endpoint. */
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

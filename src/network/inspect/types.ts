/**
 * The network module's inspection data: plain values, built on demand, without secrets. They are sent to clients
 * unchanged, so field names and meanings must stay stable.
 */
import type { Histogram } from "../../base/collections/histogram.ts";
import type { DriverName } from "../driver-names.ts";
import type { ForeignTranslation, TcpExchange } from "../trace/protocol.ts";

export interface NetworkView {
  readonly differences: () => Promise<NamespaceDifferences[]>;
  readonly repairs: () => RepairsView;
  /** Returns the metrics. This uses only in-memory state, so it is cheap at any scale. */
  readonly measures: () => NetworkMetrics;
  /** Returns the gossip status, or undefined while this host is not in a swarm. */
  readonly gossip: () => GossipView | undefined;
  /** VXLAN packets that were dropped on arrival. */
  readonly refusedTunnels: () => RefusedTunnels;
  readonly networks: () => Promise<NetworkInfo[]>;
  /** The encryption status of a local network, with the keys per host. */
  readonly encryption: (
    networkId: string,
  ) => (EncryptionInfo & { readonly keys: Record<string, HostKeys> }) | undefined;
  readonly services: () => ServiceInfo[];
  readonly ports: () => PortInfo[];
  /** Probes the gossip ports of a bounded number of hosts. `managers` lists the managers as "host:port". */
  readonly gossipPorts: (managers: readonly string[]) => Promise<GossipPorts>;
  readonly listeners: () => PortListeners[];
  /** The sockets of the host's programs that these ports hide, or would hide if they were published. */
  readonly hostListeners: (ports: readonly Pick<PortInfo, "protocol" | "port" | "addresses">[]) => HostListener[];
  readonly resolvers: () => Promise<ResolverCheck>;
}

export interface GossipPorts {
  /** The number of hosts that gossip considers members, including this one. */
  readonly members: number;
  /** `udp` is absent for a host that is not a member. */
  readonly peers: {
    readonly address: string;
    readonly tcp: "accepted" | "refused" | "nothing";
    readonly udp?: boolean;
    readonly noRoute?: boolean;
  }[];
}

export interface HostListener {
  readonly protocol: "tcp" | "udp";
  readonly address: string;
  readonly port: number;
  /** Such as "the program nginx (PID 812)". */
  readonly program: string;
}

/** A container's published ports of one protocol, compared with its sockets. */
export interface PortListeners {
  readonly sandbox: string;
  readonly protocol: "tcp" | "udp";
  readonly published: number;
  readonly unserved: readonly { readonly published: number; readonly target: number }[];
  readonly sockets: readonly { readonly address: string; readonly port: number }[];
}

/** The way that overlay traffic takes to one other host. */
export interface DataPath {
  /** The other host's data path address, and the address that it advertises to the swarm. */
  readonly host: string;
  readonly nodeAddress: string;
  /** The network on which it is probed. */
  readonly network: string;
  readonly encryption: "none" | "esp" | "wireguard";
  /**
   * The direction in which no packet arrives, as seen from this host. `unknown`: the peer does not report what it
   * receives.
   */
  readonly blocked?: "outbound" | "inbound" | "both" | "unknown";
}

export interface SurveyedPath extends DataPath {
  /** "unknown" means that the peer has just joined, is restarting or is going down. */
  readonly state: "ok" | "blocked" | "unknown";
  /** The network's MTU, and the largest packet that was seen to pass if packets of that size do not. */
  readonly mtu: number;
  readonly largest?: number;
  /** The loss of small pings. It is absent if none returned or the count was inconclusive. */
  readonly loss?: { readonly sent: number; readonly lost: number };
  /** The result of a TCP exchange. It is absent if none was tried, or if the peer does not support it. */
  readonly tcp?: TcpExchange;
}

export interface ForwardingCheck {
  /** `net.ipv4.ip_forward` is 0 although containers need it. */
  readonly isOff: boolean;
  /** The probes that reached the host's rules. */
  readonly probes: {
    /**
     * The published port, and the node that sent the probe. They are 0 and "" for the probe from a container to the
     * outside.
     */
    readonly port: number;
    readonly from: string;
    readonly passed: boolean;
    /** The rule that dropped the probe. `rule` is "" for the chain's policy. */
    readonly drop?: { readonly table: string; readonly chain: string; readonly rule: string } | undefined;
    /** Whether the input rules stopped it, which they do only for a port that they name. */
    readonly isRestricted?: boolean;
    /** The tables whose drops cannot be seen. */
    readonly untraced?: string[];
    /** Another program's NAT rule that redirected the probe. */
    readonly translation?: ForeignTranslation | undefined;
    /** Set if the probe was routed to a device that leads to no container. */
    readonly detour?: { readonly address: string; readonly device: string } | undefined;
  }[];
  /** The published ports whose probes were sent and never arrived. */
  readonly unseen?: number[];
}

/** Queries to the embedded DNS servers of some containers. */
export interface ResolverCheck {
  readonly asked: number;
  /** The containers that got no answer. */
  readonly silent: string[];
}

export interface DataPathView {
  /** The number of paths that are checked periodically. */
  readonly count: () => number;
  readonly blocked: () => DataPath[];
  /** Probes a bounded number of the `total` paths now. Takes about ten seconds if one is blocked. */
  readonly survey: () => Promise<{ paths: SurveyedPath[]; total: number }>;
  /** Probes whether the host forwards packets to these ports and from its containers. */
  readonly forwarding: (published: readonly PortInfo[]) => Promise<ForwardingCheck>;
}

export interface RefusedTunnels {
  /** Packets from hosts outside the swarm. */
  readonly strangers: number;
  /** The recent senders of those packets. */
  readonly from: readonly { readonly host: string; readonly packets: number }[];
  /** Packets that arrived on an unexpected interface. */
  readonly elsewhere: number;
}

/** The current differences between plan and kernel, described as repair steps. */
export interface NamespaceDifferences {
  /** "host", "overlay/<network id>", "sandbox/<container id>". */
  readonly namespace: string;
  readonly differences: readonly string[];
}

export interface Repair {
  /** Milliseconds since the epoch. */
  readonly at: number;
  readonly namespace: string;
  readonly difference: string;
}

/** The kinds of kernel object that can drift. */
export type RepairKind =
  | "sysctl"
  | "table"
  | "link"
  | "address"
  | "route"
  | "rule"
  | "neighbour"
  | "fdb"
  | "ipsec"
  | "wireguard"
  | "namespace";

/** Drift that was repaired since the daemon started. */
export interface RepairsView {
  readonly total: number;
  readonly byKind: Partial<Record<RepairKind, number>>;
  /** The most recent repairs, oldest first. */
  readonly recent: readonly Repair[];
}

export type NodeState = "alive" | "suspect" | "dead" | "left" | "unknown";

export interface GossipView {
  /** This node's gossip name, or undefined while gossip waits for its keys. */
  readonly name: string | undefined;
  readonly address: string;
  readonly port: number;
  /**
   * Lifeguard's local health multiplier: 0 is healthy, and each point lengthens this node's probe and suspicion timing.
   */
  readonly health: number;
  /** The identifiers of the gossip keys, never the keys themselves. */
  readonly keys: readonly { readonly id: string; readonly lamportTime: string; readonly use: "send" | "read" }[];
  readonly members: readonly {
    readonly name: string;
    readonly address: string;
    readonly port: number;
    readonly state: NodeState;
    readonly sinceMs: number;
    readonly incarnation: number;
    readonly self: boolean;
    /** True for Skein nodes, false for Docker nodes. */
    readonly skein: boolean;
    readonly networks: number;
  }[];
  /** Queue lengths, by queue. */
  readonly queues: Readonly<Record<string, number>>;
  /** Dropped messages, by reason. */
  readonly dropped: Readonly<Record<string, number>>;
  /** All other counters. */
  readonly counters: Readonly<Record<string, number>>;
}

export interface NetworkInfo {
  readonly id: string;
  readonly name: string;
  readonly driver: DriverName;
  readonly scope: "local" | "swarm";
  readonly ingress: boolean;
  readonly internal: boolean;
  readonly subnets: readonly { readonly subnet: string; readonly gateway: string; readonly vni?: number }[];
  /** The MTU of the containers' devices. Only overlay networks report it. */
  readonly mtu?: number;
  readonly encryption?: EncryptionInfo;
  /** Where the namespace of an overlay network is pinned. */
  readonly namespace?: string;
  /** This node's load balancer address. */
  readonly balancer?: string;
  readonly here: readonly LocalEndpoint[];
  readonly elsewhere: readonly RemoteEndpoint[];
  readonly hosts: readonly NetworkHost[];
  readonly links: readonly LinkInfo[];
  /** The current differences between plan and kernel in the network's namespace. */
  readonly differences: readonly string[];
  /** Recent repairs in the network's namespace. */
  readonly repairs: readonly Repair[];
}

/** The status of an encrypted network. The counters cover all encrypted networks on this host. */
export interface EncryptionInfo {
  readonly mode: "esp" | "wireguard";
  /** Outbound packets that were dropped because they would have been sent unencrypted. */
  readonly blocked: number;
  /** Inbound plaintext packets that were dropped, and their recent senders. */
  readonly refused: { readonly total: number; readonly from: readonly { host: string; packets: number }[] };
}

/**
 * Key numbers (newer is larger), or with WireGuard a prefix of the public key. "" if there is no key or nothing was
 * received yet.
 */
export interface HostKeys {
  readonly sends: string;
  /** The newest key with which a packet from the other host was received. */
  readonly receives: string;
}

export interface LinkInfo {
  readonly name: string;
  /** "bridge", "vxlan" or "veth": the planned kind, or the actual kind of an unplanned link. */
  readonly kind: string;
  /** A human-readable description of what the link connects to. */
  readonly purpose: string;
  readonly mtu?: number;
  readonly state: "up" | "down" | "missing" | "unplanned";
}

export interface LocalEndpoint {
  readonly endpointId: string;
  readonly name: string;
  /** The container's id, "ingress-sbox" or "lb-<network>". */
  readonly sandbox: string;
  readonly kind: "container" | "lb" | "ingress";
  readonly address: string;
  readonly address6: string;
  readonly mac: string;
  /** The endpoint's veth end on the network's bridge. */
  readonly link: string;
  /** The discovery state: in DNS and load-balanced, withdrawn before stopping, or not announced. */
  readonly state: "active" | "draining" | "inactive";
  readonly service: string;
}

export interface RemoteEndpoint {
  readonly endpointId: string;
  /**
   * The container's name, or "" if only its address is announced, as for load balancers and tasks that are not serving.
   */
  readonly name: string;
  readonly service: string;
  readonly address: string;
  /** The corresponding IPv6 address; "" if the network has no IPv6. */
  readonly address6: string;
  readonly mac: string;
  /** The host to which its frames are sent (VTEP). */
  readonly host: string;
  readonly announcedBy: { readonly node: string; readonly address: string; readonly state: NodeState };
  readonly state: "active" | "draining" | "suspended" | "address only" | "no address";
  /** The record is stale: unconfirmed since a daemon restart, but probably still true. */
  readonly doubted: boolean;
  /** The reason why the endpoint is not in the plan, or "" if it is. */
  readonly unused: string;
  /** The kernel's entry: "ok", "missing", or the differing value. */
  readonly neighbour: string;
  readonly fdb: string;
}

export interface NetworkHost {
  readonly address: string;
  /** The gossip name; "" if the host is known only from records. */
  readonly node: string;
  readonly state: NodeState;
  readonly self: boolean;
  readonly skein: boolean;
  /** Whether this network's tables were synced with the host. */
  readonly synced: boolean;
  readonly endpoints: number;
  /** The path MTU; undefined if unknown. */
  readonly pathMtu?: number;
  readonly expectedMtu?: number;
  /** The keys in use with this host, on an encrypted network. */
  readonly keys?: HostKeys;
  /** The path on which this host sends to it, if one of the two is behind NAT. */
  readonly natPath?: NatPath;
}

export interface NatPath {
  /** The data path address of the manager that forwards the packets; "" if the path is direct. */
  readonly relay: string;
  /** The "address:port" to which they are sent; "" if none is known. */
  readonly endpoint: string;
  /** Neither this path nor another one replies. */
  readonly isLost: boolean;
}

export interface ServiceInfo {
  readonly id: string;
  readonly name: string;
  readonly networks: readonly {
    readonly network: string;
    readonly networkId: string;
    readonly ingress: boolean;
    /** The virtual IP, or "" with `--endpoint-mode dnsrr`. */
    readonly vip: string;
    /** The IPv6 virtual IP, or "" on networks without IPv6. */
    readonly vip6: string;
    /** The service's `skein.balance`; absent means at random. */
    readonly balance?: "local" | "client";
    readonly backends: readonly BackendView[];
  }[];
  readonly ports: readonly { readonly protocol: string; readonly published: number; readonly target: number }[];
}

export interface BackendView {
  /** The task's name: "web.1.<task id>". */
  readonly task: string;
  readonly endpointId: string;
  readonly address: string;
  readonly address6: string;
  readonly host: string;
  readonly here: boolean;
  readonly state: "serving" | "draining" | "suspended";
  /** The backend's share of new connections through the VIP or the mesh on this node, from 0 to 1. */
  readonly share: number;
}

/** What serves a port of this host. */
export type PortInfo =
  | {
      readonly kind: "mesh";
      readonly protocol: string;
      readonly port: number;
      /** The host subnets at which the port is published. Absent means all addresses; empty means none. */
      readonly addresses?: readonly string[];
      /** "local": only this host's tasks are used, and connections are refused if there is none. */
      readonly policy: "mesh" | "local";
      /** The service's `skein.balance`; absent means at random. */
      readonly balance?: "local" | "client";
      /** Tasks receive the client's address through the PROXY protocol. */
      readonly proxy: boolean;
      readonly services: readonly string[];
      readonly target: readonly number[];
      /**
       * The entry points: the addresses of `ingress_sbox` on `docker_gwbridge` and on the ingress network, and the
       * host's ingress veth ("" if external clients do not use it).
       */
      readonly entry: { readonly gateway: string; readonly ingress: string; readonly ingressVeth: string };
      readonly backends: readonly (BackendView & { readonly keepsClientAddress: boolean })[];
    }
  | {
      readonly kind: "container";
      readonly protocol: string;
      readonly port: number;
      readonly addresses: readonly string[];
      readonly container: string;
      readonly address: string;
      readonly target: number;
    };

/** The backend counts of one service on one network in this host's load balancers. */
export interface BackendCount {
  readonly service: string;
  readonly network: string;
  readonly serving: number;
  readonly draining: number;
}

export interface NetworkMetrics {
  /** Totals for all containers since the daemon started, including removed ones. */
  readonly dns: {
    readonly queries: number;
    readonly forwarded: number;
    readonly failed: number;
    readonly pending: number;
  };
  /** Conntrack usage at the last poll, at most a few seconds ago. */
  readonly tables: readonly { readonly owner: string; readonly count: number; readonly max: number }[];
  readonly backends: readonly BackendCount[];
  /** The time until all nodes of a network acknowledged a task's state change. */
  readonly agreement: Histogram;
  /** The number of times that a node did not acknowledge in time. */
  readonly late: number;
  readonly networks: number;
  readonly endpoints: number;
}

/**
 * Inputs of the load balancer: virtual IPs, the three hops of the routing mesh, and published ports. This folder
 * renders them as nftables tables, which the caller loads in the right namespace.
 */
export type Protocol = "tcp" | "udp" | "sctp";

export interface NamedTask {
  /** The task's name, such as "web.1.<task id>". */
  readonly task: string;
  readonly address: string;
}

/** A service's virtual IP in one address family on one network, as seen from one container. */
export interface VipService {
  /**
   * An ID that is unique in the namespace, such as "<service>.<network>". It may have letters, digits, `-`, `_` and
   * `.`.
   */
  readonly id: string;
  readonly vip: string;
  /** Task addresses in the VIP's family. If empty, connections are refused. */
  readonly backends: readonly string[];
  /** With client affinity: the same tasks, with their names. */
  readonly sticky?: readonly NamedTask[];
}

/** A published port of the routing mesh, with its backends. */
export interface MeshPort {
  readonly protocol: Protocol;
  readonly publishedPort: number;
  readonly backends: readonly MeshBackend[];
  /** CIDRs of the host addresses at which the port is published; undefined means all. */
  readonly bound?: readonly string[];
  /** With client affinity: the same tasks, with their names. */
  readonly sticky?: readonly NamedTask[];
}

export interface MeshBackend {
  /** The task's address on the ingress network. */
  readonly address: string;
  /**
   * The task's node returns replies through the entry node (a Skein node with kernel support). Otherwise the entry node
   * masquerades the client, as Docker does.
   */
  readonly returnsToEntry: boolean;
  /**
   * Like `returnsToEntry`, for clients that arrive through the entry host's ingress veth (its "leg"). The default is
   * false.
   */
  readonly returnsToLeg?: boolean;
  /** For a task that expects the PROXY protocol: the port for Skein entry nodes that send the header themselves. */
  readonly acceptProxyPort?: number;
  /** See `ServiceBinding.localAddresses`. */
  readonly localAddresses?: readonly string[];
}

/** The host's part of the routing mesh. */
export interface MeshHost {
  /** Device name of the gateway bridge: "docker_gwbridge". */
  readonly bridge: string;
  /** CIDR of the gateway bridge's network. */
  readonly bridgeSubnet: string;
  /** ingress_sbox's address on the gateway bridge. */
  readonly sandbox: string;
  /** CIDR of the ingress network. */
  readonly ingressSubnet: string;
  readonly ports: readonly MeshHostPort[];
  /** The host's ingress veth, its direct path to the tasks, if it has one. */
  readonly leg?: MeshIngressVeth;
}

/** The host's veth into the ingress network, and the traffic that uses it. */
export interface MeshIngressVeth {
  readonly device: string;
  /** The fwmark of packets and connections that use the veth. */
  readonly mark: number;
  readonly mask: number;
  /** Client subnets that do not use the veth, as non-overlapping CIDRs. */
  readonly near: readonly string[];
  /** Client addresses that do not use the veth because they are local to a task. */
  readonly localToTasks: readonly string[];
  /** The host's own programs do not use the veth. */
  readonly excludesHost?: boolean;
  /** The published ports that use the veth, each with at least one task address. */
  readonly ports: readonly {
    readonly protocol: Protocol;
    readonly publishedPort: number;
    readonly tasks: readonly string[];
    /** With client affinity: the same tasks, with their names. */
    readonly sticky?: readonly NamedTask[];
  }[];
}

export interface MeshHostPort {
  readonly protocol: Protocol;
  readonly publishedPort: number;
  /**
   * Non-overlapping IPv4 CIDRs of the host addresses at which the port is published. Empty means nowhere; undefined
   * means everywhere, including loopback.
   */
  readonly bound?: readonly string[];
  readonly isSticky?: true;
}

/** The part of the routing mesh in ingress_sbox. */
export interface MeshSandbox {
  /** Its device on the ingress network ("eth0") and its own address there. */
  readonly ingressDevice: string;
  readonly ingressAddress: string;
  /** Its device on the gateway bridge ("eth1") and that network's CIDR. */
  readonly gatewayDevice: string;
  readonly gatewaySubnet: string;
  readonly ports: readonly MeshPort[];
  /**
   * Set if a port has client affinity: the address that clients on this host count as, and the ingress network's CIDR.
   */
  readonly affinity?: { readonly host: string; readonly ingressSubnet: string };
}

/** A node's entry points on the ingress network: its ingress_sbox and its ingress veth. */
export interface MeshEntry {
  /** The address of ingress_sbox. The ingress veth has none. */
  readonly address: string;
  readonly mac: string;
  /** The MAC of the ingress veth. */
  readonly leg?: string;
}

/** One path on which client packets arrive from a node, identified by the source MAC. */
export interface MeshPath {
  /** The node's address on the ingress network. */
  readonly address: string;
  readonly mac: string;
  readonly mark: number;
  readonly zone: number;
}

/** A task's part of the routing mesh. */
export interface MeshTask {
  readonly ingressDevice: string;
  readonly ingressAddress: string;
  /** CIDR of the ingress network. */
  readonly ingressSubnet: string;
  /**
   * The source address that the kernel chooses by the default route, usually the task's address on the gateway bridge.
   */
  readonly defaultSource: string;
  /** The device of the default route. */
  readonly defaultDevice: string;
  readonly ports: readonly {
    readonly protocol: Protocol;
    readonly publishedPort: number;
    readonly targetPort: number;
  }[];
  /** Ports at which only Skein entry nodes may connect, with their own PROXY header. */
  readonly acceptProxyPorts: readonly number[];
  /** Every Skein node through which clients enter the mesh, this one included. */
  readonly entries: readonly MeshEntry[];
  /** The kernel feature "nftEgress". Without it, entry nodes must masquerade clients (`returnsToEntry: false`). */
  readonly egressHook: boolean;
  /** The kernel feature "nftSocket". Without it, a UDP server bound to its ingress address is unreachable. */
  readonly socketLookup: boolean;
}

/** A bridge network of the host. */
export interface HostBridge {
  /** Device name. */
  readonly name: string;
  /** CIDRs of both families. */
  readonly subnets: readonly string[];
}

/** A published port of one container: `-p hostIp:hostPort:containerPort/protocol`. */
export interface PublishedHostPort {
  readonly protocol: Protocol;
  /** "" for every address; "0.0.0.0" and "::" for every address of a family. */
  readonly hostIp: string;
  readonly hostPort: number;
  /** The container's address. A port published in both families has two entries. */
  readonly address: string;
  readonly containerPort: number;
}

export interface HostState {
  readonly bridges: readonly HostBridge[];
  readonly ports: readonly PublishedHostPort[];
}

/**
 * The public interface of the network module: networks, sandboxes (a container's network namespace) and endpoints.
 * Every call changes the desired state, reconciles the kernel, and resolves when the kernel matches.
 */

import type { Emitter } from "../base/async.ts";
import type { PortProbeReply, PortProbeRequest } from "../base/net/port-probe.ts";
import type { PublishOptions } from "../base/net/publish-labels.ts";
import type { TcpProbeResult } from "../base/net/tcp-probe.ts";
import type { NodeRemoval } from "../base/net/removed-node.ts";
import type { StackChange, StackMember } from "../base/net/stack-names.ts";
import type { FlowBatch, FlowSample } from "../base/policy/flows.ts";
import type { Workload } from "../base/policy/identity.ts";
import type { UnreadableRecord } from "../base/storage/unreadable-records.ts";
import type { GossipKey } from "../gossip/types.ts";
import type { DriverName } from "./driver-names.ts";
import type { ProberHost, TraceProber } from "./trace/protocol.ts";
import type { DataPath, DataPathView, NetworkView } from "./inspect/types.ts";

export { dropReasons } from "../gossip/types.ts";
export { type DriverName, isDriver } from "./driver-names.ts";

export interface IpamPool {
  readonly subnet: string;
  readonly ipRange?: string;
  readonly gateway?: string;
  readonly auxAddresses?: Record<string, string>;
}

/** A network's configuration. `create` fills in the pools. */
export interface NetworkSpec {
  readonly id: string;
  readonly name: string;
  readonly driver: DriverName;
  readonly scope: "local" | "swarm";
  /** RFC 3339 with nanoseconds. */
  readonly created: string;
  readonly enableIPv4: boolean;
  readonly enableIPv6: boolean;
  readonly internal: boolean;
  readonly attachable: boolean;
  readonly ingress: boolean;
  readonly configOnly: boolean;
  readonly configFrom: string;
  readonly ipam: { driver: string; options: Record<string, string> | null; config: IpamPool[] };
  readonly options: Record<string, string>;
  readonly labels: Record<string, string>;
}

export interface PortBinding {
  readonly protocol: "tcp" | "udp" | "sctp";
  readonly containerPort: number;
  /** The host address to publish on, or "" for all addresses of both families. */
  readonly hostIp: string;
  /** The first port of a range that is tried in order, up to `hostPortEnd`. With 0, any free port is chosen. */
  readonly hostPort: number;
  readonly hostPortEnd: number;
}

/** An active binding, as `docker port` shows it. */
export interface PublishedPort {
  readonly protocol: "tcp" | "udp" | "sctp";
  readonly containerPort: number;
  readonly hostIp: string;
  /** 0 means that the port is reached at the container's own address instead of the host's (gateway mode "routed"). */
  readonly hostPort: number;
}

export interface DnsConfig {
  readonly servers: string[];
  readonly search: string[];
  readonly options: string[];
}

/** A container's identity, and its rules for network policy and DNS. */
export interface SandboxPolicy {
  readonly workload: Workload;
  /** The labels of its service that apply without restarting the task (`liveLabels`). */
  readonly labels: Readonly<Record<string, string>>;
  /** The names of its stack, if a leader of 0.7 sent them with the task. See `NetworkController.updateStacks`. */
  readonly stackServices?: readonly StackMember[] | undefined;
}

/** What this host records for the flow log. */
export interface FlowSource {
  /** Sets the only listener. It gets a batch every few seconds while any container is recorded. */
  follow(listener: ((batch: FlowBatch) => void) | undefined): void;
  /** Passes what has been recorded so far to the listener. */
  read(): void;
  /** The open TCP connections of the recorded containers, with a count of 0. */
  openConnections(): Promise<FlowSample[]>;
  /** Returns the reason why flows are being missed, if any are. */
  problem(): string | undefined;
}

export interface SandboxRequest {
  /** The container's id. */
  readonly id: string;
  readonly mode: "private" | "host";
  readonly hostname: string;
  readonly domainname: string;
  readonly dns: DnsConfig;
  /** Entries of the form "name:ip", as given to --add-host. */
  readonly extraHosts: string[];
  readonly ports: PortBinding[];
  /** The container's sysctls by dotted name. The runtime writes them, and the reconciler does not revert them. */
  readonly sysctls?: Record<string, string>;
  /** Without a policy, the container has no identity in network policy and no rules. */
  readonly policy?: SandboxPolicy | undefined;
}

export interface Sandbox {
  readonly id: string;
  /** Path of the pinned namespace; undefined for host mode. */
  readonly path: string | undefined;
}

/** `skein.balance`: prefer the host's own tasks, or give each client address one task. Undefined means at random. */
export type Balance = "local" | "client";

/** Orders the stateful tasks of one slot. */
export interface TaskGeneration {
  /** When the managers created the task, in milliseconds. */
  readonly createdAt: number;
  /** The slot's earlier tasks were shut down before this one started, so none takes over if it fails. */
  readonly isFinal: boolean;
}

/** How a service task takes part in discovery and balancing on one network. */
export interface ServiceBinding {
  readonly id: string;
  readonly name: string;
  /** The service's virtual IP without a prefix length, or "" in endpoint mode dnsrr. */
  readonly vip: string;
  readonly aliases: string[];
  /** The service's routing mesh ports. They are set only on the ingress network. */
  readonly ingressPorts: readonly IngressPort[];
  /** Only on the ingress network: entry nodes masquerade every client of this task. */
  readonly masquerade?: boolean | undefined;
  /**
   * Only on the ingress network: the task's own and the broadcast addresses on its other networks. The task cannot
   * reply to a client that has one of them, so entry nodes masquerade such clients.
   */
  readonly localAddresses?: readonly string[] | undefined;
  readonly balance?: Balance | undefined;
  /** Set only for a stateful task that has been active. */
  readonly generation?: TaskGeneration | undefined;
}

/** A port of the routing mesh, with its publishing options. */
export interface IngressPort extends PublishOptions {
  readonly name: string;
  readonly protocol: "tcp" | "udp" | "sctp";
  readonly targetPort: number;
  readonly publishedPort: number;
  /** With the PROXY protocol: the port for Skein entry nodes that send the header themselves. */
  readonly acceptProxyPort?: number | undefined;
}

export interface NameLink {
  readonly alias: string;
  /** The name that the alias resolves to. */
  readonly name: string;
}

export interface EndpointRequest {
  readonly networkId: string;
  /** The container's name: its primary DNS name and what `network inspect` shows. */
  readonly name: string;
  /** Further DNS names on this network: user aliases, short id, hostname. */
  readonly aliases: string[];
  /** Aliases for other containers on this network, visible only to this container (`--link`). */
  readonly links?: readonly NameLink[];
  /** The requested address, with or without a prefix length. On swarm networks the managers choose it. */
  readonly ipv4?: string;
  readonly ipv6?: string;
  /**
   * Plain addresses that other containers will request. They are allocated automatically only when no other is left.
   */
  readonly spared?: readonly string[];
  readonly mac?: string;
  readonly driverOptions?: Record<string, string>;
  /** The endpoint with the highest priority (default 0) provides the default route. The network name breaks ties. */
  readonly gatewayPriority?: number;
  readonly service?: ServiceBinding;
}

export interface Endpoint {
  readonly id: string;
  readonly networkId: string;
  readonly sandboxId: string;
  readonly name: string;
  readonly aliases: string[];
  /** "eth0" in the container; "" in host mode. */
  readonly ifName: string;
  readonly mac: string;
  /** The address in CIDR notation, or "" if there is none. */
  readonly ipv4: string;
  readonly ipv6: string;
  readonly gateway: string;
  readonly gateway6: string;
}

/** An endpoint as `network inspect` lists it: containers by id, `lb-<network>`, `ingress-sbox`, `gateway_<id>`. */
export interface ListedEndpoint {
  /** Key in the `Containers` map: container id, "lb-<network>", "ingress-sbox", "gateway_…" owner. */
  readonly key: string;
  readonly name: string;
  readonly endpointId: string;
  readonly mac: string;
  readonly ipv4: string;
  readonly ipv6: string;
}

export interface VerboseService {
  readonly name: string;
  readonly vip: string;
  readonly ports: string[];
  readonly tasks: { name: string; endpointId: string; endpointIp: string; hostIp: string }[];
}

export type NetworkEvent =
  | { kind: "create" | "destroy"; network: NetworkSpec }
  | { kind: "connect" | "disconnect"; network: NetworkSpec; containerId: string }
  /** External changes were repaired. `total` counts the repairs since the daemon started, including these. */
  | { kind: "drift"; namespace: string; differences: string[]; total: number }
  /** The path MTU to a host is `mtu`, although the local device allows `expected`. */
  | { kind: "path"; host: string; mtu: number; expected: number }
  /** A data path became blocked, or is no longer known to be. */
  | { kind: "dataPath"; path: DataPath }
  /** The host's DNS servers changed. A container's resolv.conf should become `to` if it still equals `from`. */
  | { kind: "dns"; containerId: string; from: string; to: string };

/** The traffic between a sandbox and one peer address since counting began. */
export interface PeerTraffic {
  /** The direction: outbound ("calls") or inbound ("called"). */
  readonly way: "calls" | "called";
  /** The peer's address. "" stands for all peers outside the sandbox's overlay networks. */
  readonly peer: string;
  /** The names of the peer's network and service; "" if it has none. */
  readonly network: string;
  readonly service: string;
  /** Connections that were opened, and those that are open now (TCP). */
  readonly opened: number;
  readonly open: number;
  /** Bytes, including packet headers. */
  readonly sent: number;
  readonly received: number;
}

/** This node's addresses in the swarm, set when it joins. */
export interface ClusterNetworking {
  readonly bindAddress: string;
  readonly advertiseAddress: string;
  readonly dataPathAddress: string;
  /** 4789 unless the cluster says otherwise. */
  readonly dataPathPort: number;
  /** The advertised and data path addresses then only identify this host; see `plan/nat.ts`. */
  readonly isBehindNat?: boolean | undefined;
}

/** A WireGuard peer, as the managers distribute it. */
export interface WireguardHost {
  /** The host's public key in base64. */
  readonly publicKey: string;
  readonly port: number;
  /** Its data path address. */
  readonly address: string;
  /** The source address that the managers see; "" if unknown. */
  readonly seen: string;
  /** Set for a host behind NAT: its address on its own network. */
  readonly lanAddress?: string | undefined;
  /** For such a host: the source port that goes with `seen`. */
  readonly seenPort?: number | undefined;
  /** Its advertised address, if that differs from `address`. */
  readonly gossipAddress?: string | undefined;
  readonly isManager?: boolean | undefined;
}

/** The parts of networking that a host's kernel or libnftables may be unable to do. */
export type Capability = "bridge" | "ports" | "overlay" | "mesh" | "affinity" | "flows" | "guards" | "policy";

export type MissingCapability = { readonly capability: Capability; readonly text: string } & (
  | { readonly cause: "module"; readonly module: string }
  /** The nftables rules are rejected although their kernel modules are present. */
  | { readonly cause: "library" | "kernel" }
);

export interface NetworkController extends AsyncDisposable {
  readonly events: Emitter<NetworkEvent>;
  /** The drivers that this kernel supports, as in `docker info`. */
  drivers(): DriverName[];
  /** The overlay encryption methods that this host supports with this data path address. */
  encryption(dataPathAddress: string): ("esp" | "wireguard")[];
  /** This host's WireGuard public key and port; undefined if the kernel lacks WireGuard. */
  wireguard(): { readonly publicKey: string; readonly port: number } | undefined;
  /** Why this host could not create its WireGuard device, if it could not. */
  wireguardObstacle(): string | undefined;
  /** By public key: where the WireGuard packets of the hosts behind NAT come from. */
  natEndpoints(): ReadonlyMap<string, { readonly address: string; readonly port: number }>;
  /** Whether this address only identifies a host behind NAT. */
  isBehindNat(address: string): boolean;
  /** Probes the gossip port of the host with this advertised address, through WireGuard if gossip goes that way. */
  probeGossipPort(host: string): Promise<TcpProbeResult>;
  /** Runs this host's part of one round of a port probe. It works outside a swarm too. */
  probePorts(request: PortProbeRequest): Promise<PortProbeReply>;

  /**
   * Creates a network. Local ones get their pools and gateways chosen here; swarm ones come complete
   * and may carry this node's load balancer address. Throws Docker's messages for bad input.
   */
  create(spec: NetworkSpec, options?: { lbAddress?: string }): Promise<NetworkSpec>;
  /** Returns or throws what `create` would for a swarm's network, without creating it. */
  checkNetwork(spec: NetworkSpec): Promise<NetworkSpec>;
  /** Throws if a container on these networks, or else on the default bridge, could not publish the port now. */
  checkPort(binding: PortBinding, networks: readonly NetworkSpec[]): void;
  /** Throws forbidden while endpoints of containers exist ("has active endpoints"). */
  remove(id: string): Promise<void>;
  get(id: string): NetworkSpec | undefined;
  list(): NetworkSpec[];
  /** Stored networks that this version cannot read; their names and addresses are taken. */
  unread(): UnreadableRecord[];
  /** The endpoints on this host. */
  endpoints(networkId: string): ListedEndpoint[];
  /** Gossip members of a swarm network. */
  peers(networkId: string): { name: string; address: string }[];
  /** Services and tasks of a network, swarm-wide (`network inspect --verbose`). */
  services(networkId: string): VerboseService[];

  createSandbox(request: SandboxRequest): Promise<Sandbox>;
  /** Removes the namespace and all its endpoints. Unknown ids are no error. */
  removeSandbox(id: string): Promise<void>;
  sandbox(id: string): Sandbox | undefined;
  connect(sandboxId: string, request: EndpointRequest): Promise<Endpoint>;
  disconnect(sandboxId: string, networkId: string): Promise<void>;
  sandboxEndpoints(sandboxId: string): Endpoint[];
  publishedPorts(sandboxId: string): PublishedPort[];
  /** The desired contents of /etc/hosts and /etc/resolv.conf. */
  files(sandboxId: string): { hosts: string; resolvConf: string };
  renameEndpoints(sandboxId: string, name: string): Promise<void>;

  readonly flows: FlowSource;
  /** Whether this host can enforce network policy. */
  enforcesPolicy(): boolean;
  /** Changes a sandbox's rules, and closes the connections that they refuse. Unknown ids are no error. */
  setPolicy(sandboxId: string, policy: SandboxPolicy): Promise<void>;

  /**
   * Marks a sandbox as administering its own network. Changes to its devices, addresses, routes and sysctls are then
   * not drift.
   */
  handOver(sandboxId: string): void;
  /**
   * Sets a sandbox's state in discovery and load balancing. "active" publishes its names and service bindings,
   * "draining" withdraws them while connections continue, and "inactive" deletes them. With a `generation`, the earlier
   * tasks of its slot get no new connections. "starting" publishes an inactive task as `Participant.starting`.
   */
  setActivity(
    sandboxId: string,
    activity: "starting" | "active" | "draining" | "inactive",
    generation?: TaskGeneration,
  ): Promise<void>;
  /**
   * Resolves when all nodes on the sandbox's overlays have applied its current activity, or after two seconds. Returns
   * the gossip names of the Skein nodes that did not acknowledge.
   */
  acknowledged(sandboxId: string, signal?: AbortSignal): Promise<string[]>;
  /** Returns those of the TCP ports on which no program in the sandbox listens at a non-loopback address. */
  closedPorts(sandboxId: string, ports: readonly number[]): number[];
  /** The number of inbound connections that are in use, other than those from its own service. */
  busyConnections(sandboxId: string): number;
  /** Whether the sandbox has a TCP listener or a UDP server on a non-loopback address. */
  hasListener(sandboxId: string): boolean;
  /** Whether the sandbox has, or recently had, a connection to or from another task of its service. */
  hasPeers(sandboxId: string): boolean;
  /** Whether another task of its slot is starting, running or stopping on one of its networks. */
  sharesSlot(sandboxId: string): boolean;
  /**
   * Whether other tasks of the sandbox's service can take its new connections. `hostname` is the one in the task's
   * spec, or "" if the spec sets none.
   */
  hasSubstitute(sandboxId: string, hostname: string): boolean;

  /** Sets the sandboxes whose traffic is counted for this requester. An empty set stops counting. */
  countTraffic(requester: string, sandboxIds: ReadonlySet<string>): Promise<void>;
  /** Returns the sandbox's traffic by peer, or undefined if it is not being counted. */
  traffic(sandboxId: string): PeerTraffic[] | undefined;

  /** Adopts the sandboxes that survived a daemon restart, and removes those whose containers are not in `alive`. */
  restore(alive: ReadonlySet<string>): Promise<void>;

  /**
   * Joins the swarm's network. Gossip starts as soon as the keys are known. If the addresses changed, gossip and the
   * tunnels move to the new ones, and containers keep their endpoints. Gossip announces `nodeId`.
   */
  startCluster(cluster: ClusterNetworking, nodeId?: string): Promise<void>;
  /** Returns the argument of the last `startCluster` call, even if the daemon has restarted since. */
  cluster(): ClusterNetworking | undefined;
  setKeys(keys: { gossip: GossipKey[]; ipsec: GossipKey[] }): Promise<void>;
  /** Stores the nodes whose records and overlay packets are ignored. If this node is among them, all others' are. */
  setRemovedNodes(removals: readonly NodeRemoval[]): void;
  removedNodes(): readonly NodeRemoval[];
  /** Sets the swarm's WireGuard hosts; undefined if the managers do not distribute them. */
  setWireguardHosts(hosts: readonly WireguardHost[] | undefined): Promise<void>;
  /**
   * Changes the services of the tasks' stacks, or replaces them if `isComplete`. Only a task's own stack answers for their
   * names, even while a service is down. Docker's managers do not send them.
   */
  updateStacks(changes: readonly StackChange[], isComplete: boolean): void;
  /** Sets the managers' addresses, through which this node joins gossip. The list may include this host. */
  setManagers(hosts: string[]): void;
  /** Whether gossip considers a host suspect or dead; undefined if it does not know the host. */
  isSilent(host: string): boolean | undefined;
  /**
   * Sets this node's load balancer address (CIDR) for each swarm network ID. A network that disappears from the map is
   * torn down once it is unused.
   */
  setLoadBalancers(addresses: ReadonlyMap<string, string>): Promise<void>;
  /**
   * Resolves when a swarm network is either complete or fully removed (an overlay is still listed during teardown).
   * Blocks its teardown until the result is disposed of, so that the caller can look it up, create it and connect to
   * it.
   */
  hold(networkId: string): Promise<Disposable>;
  /** Leaves gossip and removes every swarm network. */
  stopCluster(): Promise<void>;

  /**
   * The measured MTU (undefined without a response) and the expected MTU of the path to each host on this node's
   * overlays.
   */
  paths(): { host: string; mtu: number | undefined; expected: number }[];

  /** The full conntrack tables, with their owner, size, limit and drop counts. */
  fullConnectionTables(): { owner: string; count: number; max: number; refused: number; displaced: number }[];

  /**
   * Returns the capabilities that this host lacks. Each is tested only once. `isNeeded` means that this host uses the
   * capability, or that every host in its role does.
   */
  missingCapabilities(): (MissingCapability & { readonly isNeeded: boolean })[];

  /** Warnings about other software on the host that blocks container traffic. */
  obstacles(): string[];

  firewallDifferences(): FirewallDifference[];

  /** The firewalls that filter this host's input. */
  firewalls(): import("../base/net/firewall-advice.ts").HostFirewall[];

  /** Why the default bridge lacks the addresses that the settings ask for. */
  bridgeMismatch(): BridgeMismatch | undefined;

  /** Why the DNS resolver process is not running although a container needs it. */
  resolverProblem(): string | undefined;

  /** Read-only inspection. */
  readonly view: NetworkView;
  /** Loads this host's part of `skein trace`. */
  readonly prober: (host: ProberHost) => Promise<TraceProber>;
  /** Whether overlay traffic reaches the other hosts. */
  readonly dataPaths: DataPathView;

  /** Runs one resync pass, as every 30 s. Returns the applied steps. */
  reconcile(): Promise<string[]>;
  /** Renders the plan of every namespace as text, optionally with nftables. */
  explain(options?: { tables: boolean }): { namespace: string; text: string }[];
}

/** The fwmark and routing table for traffic through the host's ingress veth. */
export interface MeshRouting {
  readonly mark: number;
  /** The bits of the fwmark that Skein uses. The others are left unchanged. */
  readonly mask: number;
  /** The ID of a routing table that no other program uses. */
  readonly table: number;
}

/** `current` and `desired` describe the default bridge's addresses. */
export type BridgeMismatch = { readonly current: string } & (
  | { readonly cause: "in use"; readonly desired: string; readonly containers: readonly string[] }
  | { readonly cause: "failed"; readonly error: string }
  | { readonly cause: "outside pools" }
);

/** The settings of the network `bridge`. */
export interface DefaultBridge {
  readonly ipv6: boolean;
  /** The configured subnets. A family without one gets the first free pool. */
  readonly pools: readonly IpamPool[];
  /** Whether `pools` are those of Docker's bridge. They are no settings, so their absence later is no change. */
  readonly isInherited?: boolean;
  /** Driver options, named as in `network create --opt`. */
  readonly options: Readonly<Record<string, string>>;
}

export interface NetworkControllerOptions {
  /** Persistent state (networks, endpoints, address leases). */
  readonly stateDir: string;
  /** Where namespaces are pinned, e.g. /run/skein/netns. */
  readonly netnsDir: string;
  /** For the control sockets of the DNS resolver process, e.g. /run/skein/dns. */
  readonly resolverDir: string;
  /** The path of the host's resolv.conf. The default is /etc/resolv.conf. */
  readonly resolvConf?: string;
  /** The default bridge's settings. Defaults to Docker's, with the first free pool. */
  readonly bridge?: DefaultBridge;
  /** What "host-gateway" means in --add-host; default the address of the default bridge. */
  readonly hostGateway?: readonly string[];
  readonly defaultAddressPools?: { base: string; size: number }[];
  /** Policy routing for the ingress veth. False makes the mesh use only `ingress_sbox`. */
  readonly meshRouting?: MeshRouting | false;
  /** Do not set the FORWARD policy to DROP when enabling forwarding. */
  readonly forwardsAll?: boolean;
  /** From now on, a final denial in FORWARD counts as its policy, even on an upgraded host. */
  readonly isDenialPolicy?: boolean;
  /**
   * Load-balance TCP connections to virtual IPs at `connect()`. Creating the controller fails if the kernel lacks
   * support.
   */
  readonly vipAtConnect?: boolean;
  /** The MTU that gossip packets must fit. */
  readonly controlPlaneMtu?: number;
  /** Replaces the trials of `support/capabilities.ts`, for tests. */
  readonly missing?: (capability: Capability) => MissingCapability | undefined;
  readonly log: import("../base/log.ts").Logger;
  readonly clock?: import("../base/time/clock.ts").Clock;
}

/** A rule of the host's firewall that has another effect than under Docker, or that decides the path of the mesh. */
export interface FirewallDifference {
  readonly code:
    | `firewall-${"bypassed" | "ipv6" | "jump" | "mesh-path" | "overruled" | "stricter" | "undecided"}`
    | "check-failed";
  readonly what: string;
}

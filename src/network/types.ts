/**
 * The door of the network room: networks, sandboxes (a container's network namespace) and endpoints.
 * Every call changes the wanted state, reconciles the kernel to it and resolves when the kernel agrees.
 */
import type { Emitter } from "../base/async.ts";
import type { PublishOptions } from "../base/net/publish-labels.ts";
import type { UnreadableRecord } from "../base/storage/unreadable-records.ts";
import type { GossipKey } from "../gossip/types.ts";
import type { DriverName } from "./driver-names.ts";
import type { NetworkView } from "./inspect/types.ts";

export { type DriverName, isDriver } from "./driver-names.ts";

export interface IpamPool {
  readonly subnet: string;
  readonly ipRange?: string;
  readonly gateway?: string;
  readonly auxAddresses?: Record<string, string>;
}

/** What was asked for and decided about a network; pools are filled in by `create`. */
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
  /** "" for all addresses of both families. */
  readonly hostIp: string;
  /** 0: choose one. A range is tried in order. */
  readonly hostPort: number;
  readonly hostPortEnd: number;
}

/** A binding in force, as `docker port` tells it. */
export interface PublishedPort {
  readonly protocol: "tcp" | "udp" | "sctp";
  readonly containerPort: number;
  readonly hostIp: string;
  /** 0: no port of the host, but the container's own address (gateway mode "routed"). */
  readonly hostPort: number;
}

export interface DnsConfig {
  readonly servers: string[];
  readonly search: string[];
  readonly options: string[];
}

export interface SandboxRequest {
  /** The container's id. */
  readonly id: string;
  readonly mode: "private" | "host";
  readonly hostname: string;
  readonly domainname: string;
  readonly dns: DnsConfig;
  /** "name:ip" as of --add-host. */
  readonly extraHosts: string[];
  readonly ports: PortBinding[];
  /** Those that the container is started with, by their dotted names: its runtime writes them, and nobody writes them back. */
  readonly sysctls?: Record<string, string>;
}

export interface Sandbox {
  readonly id: string;
  /** Path of the pinned namespace; undefined for host mode. */
  readonly path: string | undefined;
}

/** How a service task takes part in discovery and balancing on one network. */
export interface ServiceBinding {
  readonly id: string;
  readonly name: string;
  /** Plain address; "" for dnsrr. */
  readonly vip: string;
  readonly aliases: string[];
  /** Only on the ingress network. */
  readonly ingressPorts: readonly IngressPort[];
  /** Only on the ingress network: entry nodes masquerade every client of this task. */
  readonly masquerade?: boolean | undefined;
  /**
   * Only on the ingress network: the task's own and the broadcast addresses on its other networks. The task cannot reply to
   * a client that has one of them, so entry nodes masquerade such clients.
   */
  readonly localAddresses?: readonly string[] | undefined;
}

/** A port of the routing mesh, and how it is to be answered. */
export interface IngressPort extends PublishOptions {
  readonly name: string;
  readonly protocol: "tcp" | "udp" | "sctp";
  readonly targetPort: number;
  readonly publishedPort: number;
  /** With the PROXY protocol: where our entry nodes connect, which say the header themselves. */
  readonly headedPort?: number | undefined;
}

export interface NameLink {
  readonly alias: string;
  /** What is looked up in its place. */
  readonly name: string;
}

export interface EndpointRequest {
  readonly networkId: string;
  /** The container's name: its primary DNS name and what `network inspect` shows. */
  readonly name: string;
  /** Further DNS names on this network: user aliases, short id, hostname. */
  readonly aliases: string[];
  /** What the container alone calls others on this network (`--link`). */
  readonly links?: readonly NameLink[];
  /** Plain or CIDR. For swarm networks the managers' choice. */
  readonly ipv4?: string;
  readonly ipv6?: string;
  /** Plain addresses that others will ask for: this host chooses one of them only when no other is left. */
  readonly spared?: readonly string[];
  readonly mac?: string;
  readonly driverOptions?: Record<string, string>;
  /** The way out leads by the endpoint with the highest, 0 where none is given; then by the network's name. */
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
  /** CIDR; "" when there is none. */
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
  /** `total`: differences mended since the start, these included. */
  | { kind: "drift"; namespace: string; differences: string[]; total: number }
  /** Packets of more than `mtu` bytes do not reach a host, though this host's device could send `expected`. */
  | { kind: "path"; host: string; mtu: number; expected: number }
  /** The host has other name servers: a container's resolv.conf, where it still says `from`, is to say `to`. */
  | { kind: "dns"; containerId: string; from: string; to: string };

/** Between a sandbox and one address that it talks with, since counting began. */
export interface PeerTraffic {
  /** Who opened the connections. */
  readonly way: "calls" | "called";
  /** "" for all that are on none of its overlay networks. */
  readonly peer: string;
  /** Whose address that is: names, "" where it is on no network, or no service's. */
  readonly network: string;
  readonly service: string;
  /** Connections that were opened, and those that are open now (TCP). */
  readonly opened: number;
  readonly open: number;
  /** Bytes, as packets. */
  readonly sent: number;
  readonly received: number;
}

/** Where this node stands in the swarm's network; given when it joins. */
export interface ClusterNetworking {
  readonly bindAddress: string;
  readonly advertiseAddress: string;
  readonly dataPathAddress: string;
  /** 4789 unless the cluster says otherwise. */
  readonly dataPathPort: number;
}

/** A host as the managers tell it to the others' WireGuard. */
export interface WireguardHost {
  /** In base64. */
  readonly publicKey: string;
  readonly port: number;
  /** Its data path address. */
  readonly address: string;
  /** From where the managers see it come; "" where they do not. */
  readonly seen: string;
}

export interface NetworkController extends AsyncDisposable {
  readonly events: Emitter<NetworkEvent>;
  /** Names of the drivers that this kernel can do, as in `docker info`. */
  drivers(): DriverName[];
  /** How overlay networks can be encrypted by a host with this data path address. */
  encryption(dataPathAddress: string): ("esp" | "wireguard")[];
  /** By what this host is known to the others' WireGuard; undefined where its kernel has none. */
  wireguard(): { readonly publicKey: string; readonly port: number } | undefined;

  /**
   * Creates a network. Local ones get their pools and gateways chosen here; swarm ones come complete
   * and may carry this node's load balancer address. Throws Docker's messages for bad input.
   */
  create(spec: NetworkSpec, options?: { lbAddress?: string }): Promise<NetworkSpec>;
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
  /** Contents of /etc/hosts and /etc/resolv.conf as they should be now. */
  files(sandboxId: string): { hosts: string; resolvConf: string };
  renameEndpoints(sandboxId: string, name: string): Promise<void>;

  /** A process in it may administer its network: what becomes of its devices, addresses, routes and sysctls is no drift. */
  handOver(sandboxId: string): void;
  /**
   * Discovery and balancing of a sandbox: "active" publishes its names (and its service bindings),
   * "draining" withdraws them from everybody while connections go on, "inactive" deletes them.
   */
  setActivity(sandboxId: string, activity: "active" | "draining" | "inactive"): Promise<void>;
  /**
   * Resolves when all nodes of the sandbox's overlay networks act on its present activity, at the latest after two
   * seconds; gives the gossip names of nodes of ours that did not say so.
   */
  acknowledged(sandboxId: string, signal?: AbortSignal): Promise<string[]>;
  /** Whether programs in the sandbox listen on these TCP ports, for others than themselves. */
  isListening(sandboxId: string, ports: readonly number[]): boolean;
  /** Number of connections to the sandbox's programs that are in the middle of something. */
  busyConnections(sandboxId: string): number;
  /** Whether it has an inbound TCP connection, idle or not, or a UDP server, whose clients cannot be seen. */
  mayHaveClients(sandboxId: string): boolean;
  /** Whether other tasks of its service take new connections in its place. `hostname`: from its spec, "" for none. */
  hasSubstitute(sandboxId: string, hostname: string): boolean;

  /** Counts whom these sandboxes talk with, until the same asker names others; none ends it. */
  countTraffic(asker: string, sandboxIds: ReadonlySet<string>): Promise<void>;
  /** Undefined where nothing is counted. */
  traffic(sandboxId: string): PeerTraffic[] | undefined;

  /** After a restart: adopts what is there, sweeps sandboxes that are not in `alive`. */
  restore(alive: ReadonlySet<string>): Promise<void>;

  /**
   * Joins the swarm's network: gossip starts as soon as keys are there. With other addresses than before, gossip and the tunnels
   * move to them; containers keep their endpoints.
   */
  startCluster(cluster: ClusterNetworking): Promise<void>;
  /** The argument of the last `startCluster`, also one before a restart. */
  cluster(): ClusterNetworking | undefined;
  setKeys(keys: { gossip: GossipKey[]; ipsec: GossipKey[] }): Promise<void>;
  /** All hosts of the swarm that have WireGuard; undefined where its managers do not tell them. */
  setWireguardHosts(hosts: readonly WireguardHost[] | undefined): Promise<void>;
  /** Hosts of the managers, for joining gossip; own address included or not. */
  setManagers(hosts: string[]): void;
  /** Whether gossip has lost a host (suspected or failed); undefined where it knows nothing of it. */
  isSilent(host: string): boolean | undefined;
  /** The load balancer address (CIDR) of this node per swarm network id; networks that vanish are torn down. */
  setLoadBalancers(addresses: ReadonlyMap<string, string>): Promise<void>;
  /**
   * Resolves when an overlay network is whole, or gone: it is still known while it is torn down. Until this is disposed of it is not
   * torn down, so that it can be looked for, made and connected to.
   */
  hold(networkId: string): Promise<Disposable>;
  /** Leaves gossip and removes every swarm network. */
  stopCluster(): Promise<void>;

  /** The paths to the other hosts of this node's overlays: what fits (undefined: nobody answers), what should. */
  paths(): { host: string; mtu: number | undefined; expected: number }[];

  /** Connection tables of the kernel that are full: whose, how many entries, how many are allowed. */
  fullConnectionTables(): { owner: string; count: number; max: number; refused: number; displaced: number }[];

  /** What else runs on the host and keeps packets from containers, in words. */
  obstacles(): string[];

  /** What people can see of all this; looking changes nothing. */
  readonly view: NetworkView;

  /** One pass of plan and reconcile, as every 30 s; gives what was mended. */
  reconcile(): Promise<string[]>;
  /** The plan of every namespace as a person reads it, nftables included if asked for. */
  explain(options?: { tables: boolean }): { namespace: string; text: string }[];
}

/** The mark of the packets and connections that go by the host's own leg in the ingress network, and where it leads. */
export interface MeshRouting {
  readonly mark: number;
  /** The bits that the mark is in; the others stay whosever they are. */
  readonly mask: number;
  /** Of a routing table that nobody else uses. */
  readonly table: number;
}

/** What is set of the network `bridge`. */
export interface DefaultBridge {
  readonly ipv6: boolean;
  /** With subnets; a family without one has the first free pool. */
  readonly pools: readonly IpamPool[];
  /** By the names that `network create --opt` has for them. */
  readonly options: Readonly<Record<string, string>>;
}

export interface NetworkControllerOptions {
  /** Persistent state (networks, endpoints, address leases). */
  readonly stateDir: string;
  /** Where namespaces are pinned, e.g. /run/skein/netns. */
  readonly netnsDir: string;
  /** Name server and hosts files of the host, default /etc/resolv.conf. */
  readonly resolvConf?: string;
  /** The default bridge, as it is to be from this start on; by default as Docker has it, with the first free pool. */
  readonly bridge?: DefaultBridge;
  /** What "host-gateway" means in --add-host; default the address of the default bridge. */
  readonly hostGateway?: readonly string[];
  readonly defaultAddressPools?: { base: string; size: number }[];
  /** How the routing mesh tells the host's routing of its packets; false: it goes by `ingress_sbox` alone. */
  readonly meshRouting?: MeshRouting | false;
  /** Where forwarding was off until our networks needed it, the host may forward for others, too. */
  readonly forwardsAll?: boolean;
  /** TCP connections to virtual IPs get their task at `connect()`. The controller is not made where the kernel cannot do it. */
  readonly vipAtConnect?: boolean;
  readonly log: import("../base/log.ts").Logger;
  readonly clock?: import("../base/time/clock.ts").Clock;
}

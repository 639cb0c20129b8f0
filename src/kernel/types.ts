/**
 * The public interface of the kernel module, which knows nothing of containers or policy. Calls are synchronous and
 * take microseconds, unless they return a promise.
 */

/** An open handle on a network namespace. Dispose closes the handle, not the namespace. */
export interface NetNs extends Disposable {
  readonly fd: number;
  /** Identity: two handles on one namespace have the same inode. */
  readonly inode: number;
  /** Runs `fn` inside the namespace. `fn` must be synchronous and must not start asynchronous work. */
  run<T>(fn: () => T): T;
}

/** A per-device sysctl, named after `net.FAMILY.conf.DEVICE.NAME`. */
export type DeviceSetting =
  | "ipv4.route_localnet"
  | "ipv6.accept_ra"
  | "ipv6.disable_ipv6"
  | "ipv6.dad_transmits"
  | "ipv6.router_solicitation_delay";

export interface Link {
  readonly index: number;
  readonly name: string;
  /** rtnetlink kind: "bridge", "veth", "vxlan", "dummy", "macvlan"…; "" for hardware and loopback. */
  readonly kind: string;
  readonly mac: string;
  readonly mtu: number;
  /** The maximum GSO packet size in bytes, by family. Linux 6.3 and later. */
  readonly gsoMax?: Readonly<Record<4 | 6, number>>;
  readonly up: boolean;
  /** Carrier and operational state up. */
  readonly running: boolean;
  /** Index of the bridge it is enslaved to, 0 for none. */
  readonly master: number;
  /** IFLA_LINK: the peer's index for veth, the lower device for macvlan; 0 for none. */
  readonly peer: number;
  /** `peer` is an index in another namespace. */
  readonly isPeerElsewhere?: boolean;
  readonly alias: string;
  readonly promiscuous: boolean;
  /** The settings of a bridge port. */
  readonly port?: { hairpin: boolean; isolated: boolean };
  /** The device's sysctls, as far as the kernel has them. */
  readonly settings?: Readonly<Partial<Record<DeviceSetting, string>>>;
  /**
   * Whether bridged frames also traverse the IP netfilter hooks (nf_call_iptables), regardless of the host-wide sysctl.
   */
  readonly filtersFrames?: boolean;
  /** The bridge learns no MACs from link-local frames such as LLDP (no_linklocal_learn). */
  readonly ignoresLinkLocal?: boolean;
  readonly vxlan?: {
    vni: number;
    port: number;
    local: string | undefined;
    learning: boolean;
    proxy: boolean;
    /** The source port range, or undefined for the kernel's default. */
    sources: PortRange | undefined;
  };
  readonly macvlan?: { mode: string };
  readonly stats?: {
    rxBytes: bigint;
    txBytes: bigint;
    rxPackets: bigint;
    txPackets: bigint;
    rxErrors: bigint;
    txErrors: bigint;
    rxDropped: bigint;
    txDropped: bigint;
  };
}

/** A half-open range: `to` is excluded. */
export interface PortRange {
  readonly from: number;
  readonly to: number;
}

interface LinkCommon {
  readonly name: string;
  readonly mtu?: number;
  readonly mac?: string;
  readonly up?: boolean;
  readonly alias?: string;
  readonly master?: number;
  /** Create the device in this namespace instead of the socket's own (IFLA_NET_NS_FD). */
  readonly ns?: NetNs;
}

export type NewLink =
  | (LinkCommon & { kind: "bridge"; vlanDefaultPvid?: number; stp?: boolean; ageingTime?: number })
  | (LinkCommon & { kind: "dummy" })
  | (LinkCommon & { kind: "wireguard" })
  | (LinkCommon & { kind: "vlan"; lower: number; id: number })
  | (LinkCommon & { kind: "veth"; peer: LinkCommon })
  | (LinkCommon & {
      kind: "vxlan";
      vni: number;
      port: number;
      local: string;
      learning: boolean;
      proxy: boolean;
      l2miss?: boolean;
      l3miss?: boolean;
      udpCsum?: boolean;
      lower?: number;
      sources?: PortRange;
    })
  | (LinkCommon & { kind: "macvlan"; lower: number; mode: "bridge" | "private" | "vepa" | "passthru" })
  | (LinkCommon & { kind: "ipvlan"; lower: number; mode: "l2" | "l3" | "l3s" });

export interface LinkChange {
  readonly name?: string;
  readonly mtu?: number;
  /** The maximum GSO packet size for both families. */
  readonly gsoMax?: number;
  readonly mac?: string;
  readonly up?: boolean;
  readonly alias?: string;
  /** 0 detaches the device from its bridge. */
  readonly master?: number;
  /** Move to this namespace; may be combined with `name`. */
  readonly ns?: NetNs;
  readonly hairpin?: boolean;
  readonly isolated?: boolean;
  readonly bridgeLearning?: boolean;
  readonly filtersFrames?: boolean;
  readonly ignoresLinkLocal?: boolean;
}

export interface AddrOptions {
  /** Skips IPv6 duplicate address detection, so the address is usable immediately. */
  readonly nodad?: boolean;
  readonly replace?: boolean;
  /**
   * A "link" address is valid only on its device and is not selected as a source for other destinations. Default:
   * "global".
   */
  readonly scope?: "global" | "link";
}

/** An address in text form, such as "10.0.1.3", with a separate prefix length. */
export interface Addr {
  readonly link: number;
  readonly family: 4 | 6;
  readonly address: string;
  readonly prefix: number;
  readonly scope: "global" | "link" | "host" | "site" | "nowhere";
}

export interface Route {
  readonly family: 4 | 6;
  /** CIDR, or "default". */
  readonly dst: string;
  readonly gateway?: string;
  readonly link: number;
  readonly source?: string;
  readonly table: number;
  readonly scope: "global" | "link" | "host" | "site" | "nowhere";
  readonly protocol: "kernel" | "static" | "boot" | "ra" | "dhcp" | number;
  readonly metric: number;
  readonly onlink?: boolean;
  readonly type: "unicast" | "local" | "broadcast" | "multicast" | "blackhole" | "unreachable" | "prohibit";
}

export interface NewRoute {
  readonly dst: string;
  readonly gateway?: string;
  readonly link?: number;
  readonly source?: string;
  readonly table?: number;
  readonly scope?: "global" | "link" | "host";
  readonly metric?: number;
  readonly onlink?: boolean;
  readonly family?: 4 | 6;
}

export interface Neigh {
  readonly link: number;
  readonly address: string;
  readonly mac: string;
  readonly permanent: boolean;
  readonly state: string;
}

export interface FdbEntry {
  readonly link: number;
  readonly mac: string;
  /** The VTEP, for entries of a VXLAN device itself ("self"). */
  readonly dst?: string;
  /** "self": the device's own table; "master": its bridge's. */
  readonly owner: "self" | "master";
  readonly permanent: boolean;
}

/** The table of a rule that performs no lookup, such as `unreachable` or `goto`. */
export const NO_TABLE = 0;

export interface Rule {
  readonly family: 4 | 6;
  readonly priority: number;
  readonly mark?: number;
  readonly mask?: number;
  readonly table: number;
  /**
   * Marks the rule with RTPROT_KERNEL. Network managers remove foreign rules (systemd-networkd on every start), but
   * keep these.
   */
  readonly asKernel?: boolean;
}

/** An rtnetlink socket in one namespace. Failures throw `KernelError` with the kernel's message. */
export interface Rtnl extends Disposable {
  links(options?: { stats?: boolean }): Link[];
  link(nameOrIndex: string | number): Link | undefined;
  addLink(link: NewLink): Link;
  setLink(index: number, change: LinkChange): void;
  /** Asynchronous because the kernel waits for RCU grace periods. A missing device is not an error. */
  delLink(index: number): Promise<void>;
  addrs(): Addr[];
  addAddr(link: number, address: string, prefix: number, options?: AddrOptions): void;
  delAddr(link: number, address: string, prefix: number): void;
  /** The routes of all tables, or of one. The main table may hold a full Internet routing table. */
  routes(table?: number): Route[];
  /** The routes of all tables that overlap one of these subnets, including default routes. */
  routesOverlapping(subnets: readonly string[]): Route[];
  /** Creates or replaces. */
  setRoute(route: NewRoute): void;
  delRoute(route: NewRoute): void;
  /** The route that the kernel selects for a destination. */
  routeTo(address: string, flow?: { protocol: number; port: number }): Route | undefined;
  neighs(): Neigh[];
  neigh(link: number, address: string): Neigh | undefined;
  setNeigh(link: number, address: string, mac: string): void;
  /**
   * Makes the kernel send an ARP request or neighbour solicitation for this address immediately, and create an entry.
   */
  solicitNeigh(link: number, address: string): void;
  delNeigh(link: number, address: string): void;
  fdb(): FdbEntry[];
  setFdb(link: number, mac: string, dst: string): void;
  delFdb(link: number, mac: string, owner: "self" | "master", dst?: string): void;
  rules(): Rule[];
  addRule(rule: Rule): void;
  delRule(rule: Rule): void;

  hasLoopbackFilter(link: number): boolean;
  /** Makes the link drop the packets from or to 127.0.0.0/8 that it receives, independently of the firewall. */
  addLoopbackFilter(link: number): void;
}

/** An IPsec state (security association) between two addresses: ESP with AES-GCM and a 64-bit ICV. */
export interface XfrmState {
  readonly src: string;
  readonly dst: string;
  readonly spi: number;
  /** The AES key followed by four bytes of salt, or undefined for other algorithms. */
  readonly key: Buffer | undefined;
  /** Identifies the state's owner. */
  readonly reqid: number;
  /** The sequence number of the last packet sent. */
  readonly sent: number;
  /** The number of packets processed, in either direction. */
  readonly packets: number;
}

/** An IPsec policy for outbound UDP packets. If several match, the one with the lowest priority value applies. */
export interface XfrmPolicy {
  readonly src: string;
  /** One host, or all. */
  readonly dst: string | "any";
  readonly port: number;
  /** Matches source ports that equal `value` in the bits of `mask`. */
  readonly sources: { readonly value: number; readonly mask: number };
  readonly priority: number;
  /** Encrypted by the state with this SPI, or dropped. */
  readonly action: { readonly spi: number; readonly reqid: number } | "block";
}

/** IPsec in one namespace. */
export interface Xfrm extends Disposable {
  /** Lists all states, including those of other programs. */
  states(): XfrmState[];
  addState(state: Pick<XfrmState, "src" | "dst" | "spi" | "reqid"> & { readonly key: Buffer }): void;
  /** A missing state is not an error. */
  delState(state: Pick<XfrmState, "src" | "dst" | "spi">): void;
  /** Lists the policies that `XfrmPolicy` can represent, including those of other programs. */
  policies(): XfrmPolicy[];
  /** Creates a policy, or atomically replaces the one with the same selector. */
  setPolicy(policy: XfrmPolicy): void;
  /** A missing policy is not an error. */
  delPolicy(policy: XfrmPolicy): void;
  /** Whether states or policies have changed since the last call, including through this socket. Never blocks. */
  touched(): boolean;
}

/** A peer of a WireGuard device. Keys are in base64, as `wg` shows them. */
export interface WireguardPeer {
  readonly publicKey: string;
  /** The source of the peer's last packet, or else the configured endpoint. */
  readonly endpoint: { readonly address: string; readonly port: number } | undefined;
  /** The persistent keepalive interval in seconds; 0 disables it. */
  readonly keepalive: number;
  /** The allowed IPs, as plain addresses or subnets: the peer may send from them, and packets for them are sent to it. */
  readonly addresses: readonly string[];
  /** The time of the last handshake in seconds since the epoch, or 0 if there was none. */
  readonly handshake: number;
  /** Byte counters. */
  readonly received: number;
  readonly sent: number;
}

export interface WireguardDevice {
  readonly key?: { readonly private: Buffer; readonly public: string };
  readonly port: number;
  readonly peers: readonly WireguardPeer[];
}

/** The WireGuard devices of one namespace. */
export interface Wireguard extends Disposable {
  /** Returns undefined if the device does not exist. */
  device(name: string): WireguardDevice | undefined;
  configure(name: string, own: { readonly privateKey: Buffer; readonly port: number }): void;
  /** Adds or updates peers. A peer without an endpoint keeps its current one. */
  setPeers(
    name: string,
    peers: readonly Pick<WireguardPeer, "publicKey" | "endpoint" | "keepalive" | "addresses">[],
  ): void;
  /** A missing peer is not an error. */
  delPeers(name: string, publicKeys: readonly string[]): void;
}

/** Identifies an nftables table of the family `ip` or `ip6`. */
export interface InTable {
  readonly family: 4 | 6;
  readonly table: string;
}

/** A table as `Nft.tables` lists it. */
export interface TableName {
  readonly family: string;
  readonly name: string;
}

/** An element of a set that has counters. */
export interface CountedElement {
  readonly key: Buffer;
  readonly packets: number;
}

export interface AddressElement {
  readonly key: string;
  /** Only map elements have a value. */
  readonly value: string | undefined;
}

/**
 * A change to a set of addresses or an address-to-address map. The kernel revalidates no rules for it, so the table's
 * size does not matter.
 */
export interface AddressesChange extends InTable {
  readonly set: string;
  readonly gone: readonly AddressElement[];
  readonly came: readonly AddressElement[];
}

/** A change to an interval set of addresses. Each range has its first address, and the one after its last. */
export interface IntervalsChange {
  readonly intervalsOf: TableName;
  readonly set: string;
  readonly gone: readonly (readonly [start: string, end: string])[];
  readonly came: readonly (readonly [start: string, end: string])[];
}

export type TableChange = AddressesChange | IntervalsChange | RandomDnat;

/** An nftables chain that DNATs each new connection to a random one of these addresses, which are of one family. */
export interface RandomDnat extends InTable {
  readonly chain: string;
  readonly addresses: readonly string[];
  /** The current backends. If there are many, the map named after the chain holds each under its index in this list. */
  readonly before: readonly string[];
}

/**
 * Up to this many backends get one rule each; more go into a map. Adding a map makes the kernel scan the table's other
 * maps, and every change makes it scan all rules.
 */
export const MAX_INLINE_BACKENDS = 8;

/** nftables in one namespace, through libnftables. */
export interface Nft extends Disposable {
  /** Runs a script as one atomic transaction; throws `KernelError` with nft's own message. */
  run(script: string): void;
  /** Updates existing sets and chains in one transaction, in a tenth of the time that a script takes. */
  change(changes: readonly TableChange[]): void;
  /**
   * Like `run`, on a pool thread, for scripts with thousands of elements, which take tens of milliseconds. Calls run in
   * FIFO order, but `run` overtakes those that are queued.
   */
  runAsync(script: string): Promise<void>;
  /** `nft -j list …`, parsed. Undefined when what is listed does not exist. */
  list(what: string): unknown[] | undefined;
  /**
   * Like `list`, but returns nft's text without counters and runs on a pool thread, for tables with thousands of
   * elements.
   */
  textAsync(what: string): Promise<string | undefined>;
  /** A rule as `nft list` prints it. Undefined if it is gone or cannot be listed. */
  ruleText(table: TableName, chain: string, handle: number): string | undefined;
  /** Lists a table's rules without decoding them. */
  rules(table: TableName, chain?: string): RuleOutline[];
  /** Lists all tables without reading their contents. A recreated table has a different `handle`. */
  tables(): { family: string; name: string; handle: number }[];
  /** Reads the set at once and parses it in parts. A set that grows meanwhile can repeat elements. */
  countedElements(table: TableName, set: string): Iterable<CountedElement[]>;
  deleteElements(table: TableName, set: string, keys: readonly Buffer[]): void;
  /** Returns a named counter's packets and resets it, without a transaction. Undefined if there is none. */
  takeCounter(table: TableName, name: string): number | undefined;
}

export interface ConntrackFilter {
  readonly family: 4 | 6;
  readonly protocol?: number;
  readonly origSrc?: string;
  readonly origDst?: string;
  readonly origDstPorts?: ReadonlySet<number>;
  /** One address or any of several. Separate dumps would each walk the host's whole conntrack table. */
  readonly replySrc?: string | readonly string[];
  readonly mark?: { value: number; mask: number };
  /** A further condition, which is evaluated in this process for every entry that matches the other fields. */
  readonly where?: (flow: ConntrackFlow) => boolean;
}

/** A connection's original tuple, as its initiator sees it. */
export interface ConntrackFlow {
  readonly protocol: number;
  readonly src: string;
  readonly dst: string;
  /** 0 where the protocol has no ports. */
  readonly srcPort: number;
  readonly dstPort: number;
  /** Whether a reply has been seen (IPS_SEEN_REPLY). */
  readonly replied: boolean;
  /** Whether a TCP connection has ended, with a reset or a FIN from each side. Its entry stays for up to two minutes. */
  readonly closed: boolean;
}

export interface Conntrack extends Disposable {
  /** Deletes the matching entries and returns their number. The handle must not be used until it settles. */
  flush(filter: ConntrackFilter): Promise<number>;
  /** Like `flush`, but returns the deleted entries. */
  take(filter: ConntrackFilter): Promise<ConntrackFlow[]>;
  /** Returns the matching entries. The handle must not be used until it settles. */
  list(filter: ConntrackFilter): Promise<ConntrackFlow[]>;
  count(): number;
  losses(): ConntrackDrops;
}

/** The drops caused by a full conntrack table since the namespace was created. */
export interface ConntrackDrops {
  /** Packets of new connections that were dropped because the table was full. */
  readonly refused: number;
  /** Unreplied connections that were evicted to free an entry (early_drop). */
  readonly displaced: number;
}

/** A TCP connection, as one endpoint sees it. */
export interface TcpConnection {
  readonly src: string;
  readonly srcPort: number;
  readonly dst: string;
  readonly dstPort: number;
}

/** A TCP socket that listens or is connected (`tcpSockets`). */
export interface TcpSocket {
  /** `closing`: at least one side has sent its FIN, and the connection is not in TIME_WAIT yet. */
  readonly state: "listen" | "connected" | "closing";
  readonly localPort: number;
  /** The peer's plain address; the unspecified address for a listener. */
  readonly remote: string;
  /** Bound to, or reached by, a loopback address. */
  readonly loopback: boolean;
  /** The bytes that the program has not read yet. For a listener, the connections not accepted yet. */
  readonly receiveQueue: number;
  /** The bytes that the peer has not acknowledged yet. */
  readonly sendQueue: number;
  /** Milliseconds since data was last sent or received. */
  readonly sentMsAgo: number;
  readonly receivedMsAgo: number;
  /** Milliseconds since an ACK came in, with or without data. All three times have the resolution of a kernel tick. */
  readonly ackedMsAgo: number;
  /** Segments that carried data. */
  readonly segmentsIn: number;
  readonly segmentsOut: number;
}

export interface RuleOutline {
  readonly chain: string;
  readonly handle: number;
  readonly comment: string;
}

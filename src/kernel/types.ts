/**
 * The door of the kernel room: what the other rooms may ask of Linux. No containers, no policies here.
 * Everything is synchronous unless it returns a promise; synchronous calls take microseconds.
 */

/** An open handle on a network namespace. Dispose closes the handle, not the namespace. */
export interface NetNs extends Disposable {
  readonly fd: number;
  /** Identity: two handles on one namespace have the same inode. */
  readonly inode: number;
  /** Runs `fn` inside the namespace. `fn` must be synchronous and must not start asynchronous work. */
  run<T>(fn: () => T): T;
}

/** As in `net.FAMILY.conf.DEVICE.NAME`. */
export type DeviceSetting =
  | "ipv4.route_localnet"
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
  /** Bytes of TCP that the device takes at once, to be cut into packets later, by family. Linux 6.3 and later. */
  readonly gsoMax?: Readonly<Record<4 | 6, number>>;
  readonly up: boolean;
  /** Carrier and operational state up. */
  readonly running: boolean;
  /** Index of the bridge it is enslaved to, 0 for none. */
  readonly master: number;
  /** IFLA_LINK: the peer's index for veth, the lower device for macvlan; 0 for none. */
  readonly peer: number;
  readonly alias: string;
  readonly promiscuous: boolean;
  /** Of a port of a bridge. */
  readonly port?: { hairpin: boolean; isolated: boolean };
  /** Of a bridge: settings of the device, where the kernel has them. */
  readonly settings?: Readonly<Partial<Record<DeviceSetting, string>>>;
  /** Of a bridge: frames within it pass the filters of IP, too, whatever the whole host's switch says. */
  readonly filtersFrames?: boolean;
  readonly vxlan?: {
    vni: number;
    port: number;
    local: string | undefined;
    learning: boolean;
    proxy: boolean;
    /** Source ports; undefined: the kernel's choice. */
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

/** From the first up to but without the last. */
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
  /** For both families. */
  readonly gsoMax?: number;
  readonly mac?: string;
  readonly up?: boolean;
  readonly alias?: string;
  /** 0 frees the device from its bridge. */
  readonly master?: number;
  /** Move to this namespace; may be combined with `name`. */
  readonly ns?: NetNs;
  readonly hairpin?: boolean;
  readonly isolated?: boolean;
  readonly bridgeLearning?: boolean;
  readonly filtersFrames?: boolean;
}

export interface AddrOptions {
  /** IPv6: used at once, without asking whether somebody else has it. */
  readonly nodad?: boolean;
  readonly replace?: boolean;
  /** "link": nobody beyond the device is told of it, nor is it anybody's choice as a source. Default "global". */
  readonly scope?: "global" | "link";
}

/** Addresses are textual: "10.0.1.3" and prefix length apart. */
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

/** The table of a rule that looks nothing up: `unreachable`, `goto` and the like. */
export const NO_TABLE = 0;

export interface Rule {
  readonly family: 4 | 6;
  readonly priority: number;
  readonly mark?: number;
  readonly mask?: number;
  readonly table: number;
  /**
   * Marked as the kernel's own. Programs that manage a host's rules take away those of strangers (systemd-networkd whenever
   * it starts), and leave these.
   */
  readonly asKernel?: boolean;
}

/** An rtnetlink socket in one namespace. Additions throw `KernelError` with the kernel's own words. */
export interface Rtnl extends Disposable {
  links(options?: { stats?: boolean }): Link[];
  link(nameOrIndex: string | number): Link | undefined;
  addLink(link: NewLink): Link;
  setLink(index: number, change: LinkChange): void;
  /** Asynchronous because the kernel waits for RCU grace periods; unknown devices are no error. */
  delLink(index: number): Promise<void>;
  addrs(): Addr[];
  addAddr(link: number, address: string, prefix: number, options?: AddrOptions): void;
  delAddr(link: number, address: string, prefix: number): void;
  /** Of all tables, or of one: the main one may hold the whole internet. */
  routes(table?: number): Route[];
  /** Those of all tables that have an address in common with one of these subnets, default routes too. */
  routesMeeting(subnets: readonly string[]): Route[];
  /** Creates or replaces. */
  setRoute(route: NewRoute): void;
  delRoute(route: NewRoute): void;
  /** The kernel's choice for a destination. */
  routeTo(address: string): Route | undefined;
  neighs(): Neigh[];
  setNeigh(link: number, address: string, mac: string): void;
  /** The kernel sends its question for this address at once, and keeps an entry. */
  askNeigh(link: number, address: string): void;
  delNeigh(link: number, address: string): void;
  fdb(): FdbEntry[];
  setFdb(link: number, mac: string, dst: string): void;
  delFdb(link: number, mac: string, owner: "self" | "master", dst?: string): void;
  rules(): Rule[];
  addRule(rule: Rule): void;
  delRule(rule: Rule): void;
}

/** An IPsec state: how packets between two addresses with this SPI are encrypted (ESP, AES-GCM with 64 bits to check). */
export interface XfrmState {
  readonly src: string;
  readonly dst: string;
  readonly spi: number;
  /** AES key and the four bytes of salt; undefined for states of another make. */
  readonly key: Buffer | undefined;
  /** Whose it is. */
  readonly reqid: number;
  /** Number of the last packet that was sent by it. */
  readonly sent: number;
  /** Packets that went through it, either way. */
  readonly packets: number;
}

/** What happens to UDP packets that this host sends. Of several that match, the one with the lowest priority counts. */
export interface XfrmPolicy {
  readonly src: string;
  /** One host, or all. */
  readonly dst: string | "any";
  readonly port: number;
  /** Source ports: those that agree with `value` in the bits of `mask`. */
  readonly sources: { readonly value: number; readonly mask: number };
  readonly priority: number;
  /** Encrypted by the state with this SPI, or dropped. */
  readonly action: { readonly spi: number; readonly reqid: number } | "block";
}

/** IPsec in one namespace. */
export interface Xfrm extends Disposable {
  /** All, whoever made them. */
  states(): XfrmState[];
  addState(state: Pick<XfrmState, "src" | "dst" | "spi" | "reqid"> & { readonly key: Buffer }): void;
  /** One that is not there is no error. */
  delState(state: Pick<XfrmState, "src" | "dst" | "spi">): void;
  /** Policies of this shape, whoever made them; others are passed over. */
  policies(): XfrmPolicy[];
  /** Creates it, or replaces the one that selects the same, without a moment in between. */
  setPolicy(policy: XfrmPolicy): void;
  /** One that is not there is no error. */
  delPolicy(policy: XfrmPolicy): void;
  /** Whether somebody changed states or policies since the last question, this socket's owner included. Never waits. */
  touched(): boolean;
}

/** Another host that a WireGuard device speaks with. Keys are in base64, as `wg` shows them. */
export interface WireguardPeer {
  readonly publicKey: string;
  /** Where it was heard last, or else is said to be. */
  readonly endpoint: { readonly address: string; readonly port: number } | undefined;
  /** Seconds after which something is sent whatever there is to say; 0 for never. */
  readonly keepalive: number;
  /** Plain addresses that it may send from, and that are sent to it. */
  readonly addresses: readonly string[];
  /** Of the last one, in seconds since the epoch; 0 for none. */
  readonly handshake: number;
  /** Bytes. */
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
  /** Undefined where there is none of that name. */
  device(name: string): WireguardDevice | undefined;
  configure(name: string, own: { readonly privateKey: Buffer; readonly port: number }): void;
  /** Adds them, or changes those that are there; one without an endpoint keeps what it has. */
  setPeers(
    name: string,
    peers: readonly Pick<WireguardPeer, "publicKey" | "endpoint" | "keepalive" | "addresses">[],
  ): void;
  /** One that is not there is no error. */
  delPeers(name: string, publicKeys: readonly string[]): void;
}

/** In a table of nftables of the family `ip` or `ip6`. */
export interface InTable {
  readonly family: 4 | 6;
  readonly table: string;
}

export interface AddressElement {
  readonly key: string;
  /** In a map. */
  readonly value: string | undefined;
}

/** Of a set of addresses, or a map from addresses to addresses. The kernel checks no rule for it, however many the table has. */
export interface AddressesChange extends InTable {
  readonly set: string;
  readonly gone: readonly AddressElement[];
  readonly came: readonly AddressElement[];
}

export type TableChange = AddressesChange | RandomDnat;

/** A chain of nftables that sends each new connection to one of these addresses, of one family, at random. */
export interface RandomDnat extends InTable {
  readonly chain: string;
  readonly addresses: readonly string[];
  /** Those of now. Where they are many, the map of the chain's name has each under its place in this list. */
  readonly before: readonly string[];
}

/**
 * Up to so many addresses have a rule each, more are in a map. For each map that comes the kernel goes through all others of the
 * table, and for each change through all rules.
 */
export const MAX_INLINE_BACKENDS = 8;

/** nftables in one namespace, through libnftables. */
export interface Nft extends Disposable {
  /** Runs a script as one atomic transaction; throws `KernelError` with nft's own message. */
  run(script: string): void;
  /** Changes sets and chains that are there, in one transaction, for a tenth of what a script takes. */
  change(changes: readonly TableChange[]): void;
  /**
   * As `run`, on a pool thread: for scripts of thousands of elements, which take tens of milliseconds. One
   * after another, in the order of the calls; `run` meanwhile goes ahead of those that wait.
   */
  runAsync(script: string): Promise<void>;
  /** `nft -j list …`, parsed. Undefined when what is listed does not exist. */
  list(what: string): unknown[] | undefined;
  /** As `list`, as nft's own text without counters, and on a pool thread: for tables of thousands of elements. */
  textAsync(what: string): Promise<string | undefined>;
  /** All tables; the kernel is asked for nothing that is in them. `handle`: another one for each table that is made. */
  tables(): { family: string; name: string; handle: number }[];
}

export interface ConntrackFilter {
  readonly family: 4 | 6;
  readonly protocol?: number;
  readonly origSrc?: string;
  readonly origDst?: string;
  readonly origDstPorts?: ReadonlySet<number>;
  /** One address, or any of several: a listing each would walk the machine's whole table each time. */
  readonly replySrc?: string | readonly string[];
  readonly mark?: { value: number; mask: number };
}

/** A connection as whoever began it sees it. */
export interface ConntrackFlow {
  readonly protocol: number;
  readonly src: string;
  readonly dst: string;
  /** 0 where the protocol has no ports. */
  readonly srcPort: number;
  readonly dstPort: number;
  /** The other side has answered. */
  readonly answered: boolean;
}

export interface Conntrack extends Disposable {
  /** Deletes the entries that match; gives their number. Nothing else may be asked of this handle meanwhile. */
  flush(filter: ConntrackFilter): Promise<number>;
  /** The same; gives what they were. */
  take(filter: ConntrackFilter): Promise<ConntrackFlow[]>;
  count(): number;
  losses(): ConntrackDrops;
}

/** What a namespace's table could not keep, since the namespace was made. */
export interface ConntrackDrops {
  /** Packets of new connections that were dropped because the table was full. */
  readonly refused: number;
  /** Connections nobody had answered yet, forgotten to make room. */
  readonly displaced: number;
}

/** A TCP connection as its one end has it. */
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
  /** Plain address of the other side; of a listener nobody's. */
  readonly remote: string;
  /** Bound to, or reached by, a loopback address. */
  readonly loopback: boolean;
  /** Bytes that the program has not read yet; of a listener: connections not accepted yet. */
  readonly receiveQueue: number;
  /** Bytes that the other side has not confirmed yet. */
  readonly sendQueue: number;
  /** Milliseconds since data last went out, or came in. */
  readonly sentMsAgo: number;
  readonly receivedMsAgo: number;
  /** Milliseconds since an ACK came in, with or without data. All three times have the resolution of a kernel tick. */
  readonly ackedMsAgo: number;
  /** Segments that carried data. */
  readonly segmentsIn: number;
  readonly segmentsOut: number;
}

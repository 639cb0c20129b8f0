/**
 * The requests with which a trace directs each host, and their responses. They travel between nodes as JSON, so each is
 * declared by its decoder. Fields may be added but never renamed.
 *
 * A *place* names a network namespace on one host: `HOST_PLACE`, a sandbox's ID, or "NETWORK-ID/ADDRESS".
 */
import { invalid } from "../../base/errors.ts";
import { bool, type Decoded, type Decoder, dict, int, list, num, optional, str, struct } from "../../base/go-json.ts";
import { canonicalIp } from "../../base/net/address.ts";
import { MAX_PORT } from "../../base/net/host-port.ts";

export const HOST_PLACE = "host";
/** A probe's index has seven bits in its packets. */
export const MAX_PROBES = 128;
export const MAX_TOKEN = 0xffffff;
const MAX_TIMEOUT_MS = 10_000;

const checked =
  <T>(decode: Decoder<T>, isValid: (value: T) => boolean): Decoder<T> =>
  (value, path) => {
    const decoded = decode(value, path);
    if (!isValid(decoded)) throw invalid(`invalid ${path} in a trace message`);
    return decoded;
  };
const upTo = (max: number) => checked(int, (value) => value >= 0 && value <= max);
const few = <T>(item: Decoder<T>) => checked(list(item), ({ length }) => length <= MAX_PROBES);
const ip = checked(str, (value) => canonicalIp(value) !== undefined);
const oneOf =
  <const T extends string>(...values: T[]): Decoder<T> =>
  (value, path) => {
    const found = values.find((allowed) => allowed === str(value, path));
    if (found === undefined) throw invalid(`invalid ${path} in a trace message`);
    return found;
  };

const protocol = oneOf("tcp", "udp", "icmp");
export type ProbeProtocol = Decoded<typeof protocol>;

const step = struct({ where: str, what: str, ok: bool });

const network = struct({
  id: str,
  name: str,
  driver: str,
  internal: bool,
  encryption: oneOf("none", "esp", "wireguard"),
  /** The bytes that the tunnel adds to each packet. */
  overhead: int,
});
export type TracedNetwork = Decoded<typeof network>;

/** A "way": one of the addresses that the trace's destination leads to, with what the source's host knows about it. */
const way = struct({
  address: ip,
  share: num,
  steps: list(step),
  /** The name of the container that has the address; "" if unknown. */
  name: str,
  /** The ID of the network that leads there directly; "" if it is routed. */
  network: str,
  /** The container's place on its own host; "" if no container is known to have the address. */
  place: str,
  /** The data path address of that host; "" for this one. */
  host: str,
  /** The container's network, if the source is not connected to it. */
  otherNetwork: str,
  /** The container's port, if NAT changes it. */
  port: int,
  /** The DNS names through which the source's `to` labels admit the address, if it connects after this lookup. */
  names: list(str),
  /** The source's labels allow the connection by a name that the source has not resolved to this address yet. */
  isPending: bool,
  /** The source's own interfaces have the address, although it belongs to another container. */
  isShadowed: bool,
  /** The MAC in the source's neighbour entry for the address, if it is not its owner's. */
  staleMac: str,
});
export type PlannedWay = Decoded<typeof way>;

const host = struct({ name: str, dataPath: str, dataPathPort: int, addresses: list(str) });
export type TracedHost = Decoded<typeof host>;

const planRequest = struct({
  place: str,
  /** The source's display name. */
  from: str,
  /** The destination's name or address. With "", the response only describes the source. */
  to: str,
  /** Host names by address. */
  hosts: dict(str),
  /** Plans the name's IPv6 addresses instead of its IPv4 addresses. */
  isIpv6: bool,
  /** What the probes will be sent to; port 0 for a ping. */
  port: upTo(MAX_PORT),
  isUdp: bool,
});
const planResponse = struct({
  host,
  /** The source's place, which is `HOST_PLACE` for a container on the host's network. */
  place: str,
  networks: list(network),
  /** "unknown": no server has the name. "silent": no server responded, although `ways` may be known. */
  lookup: oneOf("found", "unknown", "silent"),
  servers: list(str),
  /** What the DNS servers did, if the lookup failed. */
  failure: str,
  /**
   * The first DNS server that did not respond, whether it is queried from the host's namespace, and the name that it was
   * asked for, with any search domain.
   */
  silentServer: optional(struct({ address: ip, isFromHost: bool, name: str })),
  /** The service or container that has the name, if the source's /etc/hosts gives it an address too. */
  hiddenByHostsFile: str,
  /** The source has only internal networks, so its lookups are not forwarded. */
  isConfined: bool,
  /** The name is unknown to the source, but the host's /etc/hosts has it. */
  isInHostFile: bool,
  /** The ways are IPv4, and the name also has an IPv6 address to which the source has a route. */
  hasIpv6: bool,
  /** The services and containers that have the name on the source's networks. */
  owners: list(struct({ name: str, network: str, isAnswer: bool })),
  /** The source's stack; "" if it has none. */
  stack: str,
  /** Why a program could get another result than the probes. */
  notes: list(str),
  /** The virtual IP that the destination resolves to, with the name of its service. */
  vip: str,
  service: str,
  steps: list(step),
  ways: list(way),
});
export type SourcePlan = Decoded<typeof planResponse>;

/** Finds a published port of the host by number, by the name of its service or container, or by both. */
const portsRequest = struct({ name: str, port: upTo(MAX_PORT), protocol });
const publishedPort = struct({
  port: int,
  /** The service or container that publishes it. */
  owner: str,
  isMesh: bool,
  /** The subnets in which it is published; absent for all addresses. */
  addresses: optional(list(str)),
  /** The daemon accepts its connections, for the PROXY protocol. */
  proxied: bool,
  /** How a task is chosen, as text. */
  choice: str,
  /** The place from which each task can be probed separately; "" if there is none. */
  balancer: str,
  network: optional(network),
  ways: list(way),
});
export type TracedPort = Decoded<typeof publishedPort>;
const portsResponse = struct({ host, ports: list(publishedPort) });

const watchRequest = struct({
  token: upTo(MAX_TOKEN),
  protocol,
  isIpv6: bool,
  /** The places that probes pass or leave from. */
  places: few(str),
  /** The places that probes are sent to. UDP probes are kept from their applications. */
  targets: few(str),
  encryption: oneOf("none", "esp", "wireguard"),
  /** The data path addresses of the hosts with which encrypted packets are counted. */
  peers: few(ip),
  /** The addresses of the ways that are `isPending`. */
  admitted: few(ip),
});
/** Ends a watch and requests its report, which also covers the routes to `addresses`. */
const collectRequest = struct({ session: str, addresses: few(ip) });
/**
 * `missing` lists the places that are not watched, with the reason. `takesSegments` says whether this host can keep the
 * segments of `continued` probes from its applications; see `sendRequest`.
 */
const watchResponse = struct({ session: str, missing: dict(str), takesSegments: bool });

const probe = struct({ index: upTo(MAX_PROBES - 1), place: str, protocol, address: ip, port: upTo(MAX_PORT) });
export type ProbeSpec = Decoded<typeof probe>;
/**
 * Requests probes. `continued` lists the TCP probes whose SYN is followed by an ACK and data. Every host must keep
 * those segments from its applications.
 */
const sendRequest = struct({
  token: upTo(MAX_TOKEN),
  continued: few(int),
  probes: few(probe),
  timeoutMs: upTo(MAX_TIMEOUT_MS),
});
const probeOutcome = struct({
  index: int,
  /** The source address; "" without a route. */
  source: str,
  /** "reset": a TCP RST. "error": an ICMP error. "unsent": the kernel refused to send the probe. */
  reply: oneOf("none", "accept", "reset", "error", "unsent"),
  errno: str,
  /** A routing rule sends real connections another way. */
  isRoutedByPort: bool,
});
export type ProbeOutcome = Decoded<typeof probeOutcome>;

const sighting = struct({
  index: int,
  kind: oneOf("request", "accept", "reset"),
  /**
   * "socket": past the input filters of `place`. "interface": on a device of `place`. "tunnel": on an overlay's VXLAN
   * device. "wire": on a device that leads out of the host.
   */
  at: oneOf("socket", "interface", "tunnel", "wire"),
  place: str,
  outgoing: bool,
  device: str,
  /** The packet's source address. */
  source: str,
  /** The packet's destination. */
  address: str,
  port: int,
  /** The source of the VXLAN packet around it; "" if it is not in one. */
  tunnelSource: str,
});
export type Sighting = Decoded<typeof sighting>;

const cipher = struct({
  peer: str,
  /** Whether any encrypted packet left for the peer, came from it, or was decrypted. */
  sent: bool,
  received: bool,
  decrypted: bool,
  hasSendKey: bool,
  /** Packets came with a key that this host lacks, or failed authentication. */
  wrongKey: bool,
});
export type CipherReport = Decoded<typeof cipher>;

/** An address that both a network's subnet and a host route cover. `winner` says which of them carries its traffic. */
const collision = struct({
  address: str,
  network: str,
  subnet: str,
  isOverlay: bool,
  route: str,
  device: str,
  winner: oneOf("network", "route"),
});
export type RouteCollision = Decoded<typeof collision>;

/** A rule that dropped or rejected a probe. */
const ruleDrop = struct({
  /** The table's family and name, such as "inet filter". */
  table: str,
  chain: str,
  /** The rule's text, or "" for the chain's policy. */
  rule: str,
  /** The probe's index, or -1 for a tunnel's packet, which is known only by its addresses. */
  index: int,
  /** "ack", "data" or "reset" for what a TCP client sends after its SYN; otherwise "". */
  segment: str,
  source: str,
  address: str,
});
export type RuleDrop = Decoded<typeof ruleDrop>;

/** A change of a packet's address or port by a rule that is not Skein's. */
const translation = struct({
  table: str,
  /** `chain` and `rule` are "" if the table cannot be traced. */
  chain: str,
  rule: str,
  /** The probe's index, or -1 for a tunnel's packet. */
  index: int,
  isReply: bool,
  field: oneOf("source", "destination"),
  from: str,
  to: str,
});
export type ForeignTranslation = Decoded<typeof translation>;

const route = struct({
  /** The outgoing device, or "" if there is no route. */
  device: str,
  gateway: str,
  /** The devices whose subnet includes the address. */
  attached: list(str),
  /** The routes that other programs' routing rules can select instead. */
  others: list(struct({ device: str, gateway: str, table: int })),
  /** If a default route carries the packet: another default route, which it takes precedence over. */
  hiddenDefault: optional(struct({ device: str, gateway: str })),
});
export type RouteReport = Decoded<typeof route>;

/** What the kernel itself says about one namespace during a trace. */
const account = struct({
  /** Whether `drops` is complete for nftables. */
  isTraced: bool,
  drops: list(ruleDrop),
  translations: list(translation),
  /** The segments after a SYN that passed all input filters. */
  segments: list(struct({ index: int, segment: str })),
  /** The routes, keyed by destination address. */
  routes: dict(route),
  /** The counters of discarded packets that rose, and by how much. Other traffic counts too. */
  counters: dict(int),
  /** The sysctls that can stop a probe. */
  settings: dict(str),
});
export type KernelAccount = Decoded<typeof account>;

/** A listener that accepts no connections. `isFrozen`: its processes are stopped or paused. */
const stalledListener = struct({ address: str, port: int, waiting: int, isFrozen: bool });
export type StalledListener = Decoded<typeof stalledListener>;

const watchReport = struct({
  /** The kernel's account of each namespace, keyed by place or network ID. */
  accounts: dict(account),
  /** The host's own addresses. */
  addresses: list(str),
  sightings: list(sighting),
  listeners: dict(list(struct({ address: str, port: int }))),
  stalledListeners: dict(list(stalledListener)),
  /** By place, the nftables and iptables tables that are not Skein's. */
  tables: dict(list(str)),
  /** The conntrack tables that refused a connection meanwhile, by place or network ID, with their size. */
  fullTables: dict(int),
  ciphers: list(cipher),
  collisions: list(collision),
  /** The addresses that the host cannot send to, with the next hop that does not respond, or "" for lack of a route. */
  unreachable: dict(str),
  /** The unknown senders whose VXLAN packets Skein dropped meanwhile. */
  strangers: list(str),
});
export type WatchReport = Decoded<typeof watchReport>;

/** A TCP connection between two hosts' daemons through an overlay, with full-size segments in both directions. */
const exchange = struct({
  state: oneOf("ok", "unconnected", "stalled"),
  /** If it failed: the counters of discarded packets that rose on this host and on the other. */
  here: dict(int),
  there: dict(int),
});
export type TcpExchange = Decoded<typeof exchange>;

const sizeResult = struct({
  mtu: int,
  /** The size of the largest packet that made the round trip; 0 if pings do not return, or too few. */
  largest: int,
  /** The numbers of small pings that were sent and lost. */
  sent: int,
  lost: int,
  tcp: optional(exchange),
});
export type SizeResult = Decoded<typeof sizeResult>;

export type PacketLoss = Readonly<Pick<SizeResult, "sent" | "lost">>;
export const isLossy = ({ sent, lost }: PacketLoss): boolean => lost > 0 && lost < sent;
/** Whether at least a tenth of the packets are lost, at which point TCP connections stall noticeably. */
export const isSevere = (loss: PacketLoss): boolean => isLossy(loss) && loss.lost * 10 >= loss.sent;

/**
 * Requests a measurement of loss and packet size. `host` and `network` name the tunnel to the address, if there is one.
 */
const measureRequest = struct({ place: str, address: ip, token: upTo(MAX_TOKEN), host: str, network: str });

const container = struct({ name: str, place: str, isRunning: bool, networks: list(str) });
export type TracedContainer = Decoded<typeof container>;

export const traceSteps = {
  locate: { request: struct({ name: str }), response: struct({ container: optional(container) }) },
  plan: { request: planRequest, response: planResponse },
  ports: { request: portsRequest, response: portsResponse },
  watch: { request: watchRequest, response: watchResponse },
  send: { request: sendRequest, response: list(probeOutcome) },
  collect: { request: collectRequest, response: watchReport },
  measure: { request: measureRequest, response: sizeResult },
};

export type TraceStepName = keyof typeof traceSteps;
export type StepRequest<S extends TraceStepName> = Decoded<(typeof traceSteps)[S]["request"]>;
export type StepResponse<S extends TraceStepName> = Decoded<(typeof traceSteps)[S]["response"]>;

/** One host's part in a trace. */
export type TraceAgent = {
  readonly [S in TraceStepName]: (request: StepRequest<S>, signal: AbortSignal) => Promise<StepResponse<S>>;
};

/** The steps that the network module implements. It does not know the names of containers and hosts. */
export type TraceProber = Omit<TraceAgent, "locate">;

/** What decides how a container's programs resolve and connect. */
export interface ProgramSetup {
  readonly hosts: string;
  readonly resolvConf: string;
  readonly env: readonly string[];
  readonly isMusl: boolean;
}

/** What the engine knows and the network module does not. */
export interface ProberHost {
  hostname(): string;
  /** Reads the files that the container's programs see, which it may have replaced. */
  setupOf(sandboxId: string): Partial<ProgramSetup>;
  /** The inodes of the sockets that only stopped or paused processes have open. */
  frozenSockets(sandboxId: string): Promise<ReadonlySet<number>>;
}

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
    const found = values.find((one) => one === str(value, path));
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

/** An address that the destination leads to, and what the source's host knows about it. */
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
});
export type PlannedWay = Decoded<typeof way>;

const host = struct({ name: str, dataPath: str, dataPathPort: int, addresses: list(str) });
export type TracedHost = Decoded<typeof host>;

const planRequest = struct({
  place: str,
  /** The source's display name. */
  from: str,
  /** A name or an address; "" only describes the source. */
  to: str,
  /** Host names by address. */
  hosts: dict(str),
});
const planResponse = struct({
  host,
  /** `HOST_PLACE` for a container on the host's network. */
  place: str,
  networks: list(network),
  /** "unknown": no server has the name. "silent": no server responded, although `ways` may be known. */
  lookup: oneOf("found", "unknown", "silent"),
  servers: list(str),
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
});
/** The routes to `addresses` are checked. */
const collectRequest = struct({ session: str, addresses: few(ip) });
/** `missing`: the places that are not watched, with the reason. */
const watchResponse = struct({ session: str, missing: dict(str) });

const probe = struct({ index: upTo(MAX_PROBES - 1), place: str, protocol, address: ip, port: upTo(MAX_PORT) });
export type ProbeSpec = Decoded<typeof probe>;
const sendRequest = struct({ token: upTo(MAX_TOKEN), probes: few(probe), timeoutMs: upTo(MAX_TIMEOUT_MS) });
const probeOutcome = struct({
  index: int,
  /** The source address; "" without a route. */
  source: str,
  /** "reset": a TCP RST. "error": an ICMP error. "unsent": the kernel refused to send the probe. */
  reply: oneOf("none", "accept", "reset", "error", "unsent"),
  errno: str,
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

/** `winner` says which of the two carries the traffic for `address`. */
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

const watchReport = struct({
  sightings: list(sighting),
  listeners: dict(list(struct({ address: str, port: int }))),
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

/** `largest` is the size of the largest packet that made the round trip; 0 if the target does not respond to pings. */
const sizeResult = struct({ mtu: int, largest: int });
export type SizeResult = Decoded<typeof sizeResult>;

const container = struct({ name: str, place: str, isRunning: bool, networks: list(str) });
export type TracedContainer = Decoded<typeof container>;

export const traceSteps = {
  locate: { request: struct({ name: str }), response: struct({ container: optional(container) }) },
  plan: { request: planRequest, response: planResponse },
  ports: { request: portsRequest, response: portsResponse },
  watch: { request: watchRequest, response: watchResponse },
  send: { request: sendRequest, response: list(probeOutcome) },
  collect: { request: collectRequest, response: watchReport },
  measure: { request: struct({ place: str, address: ip }), response: sizeResult },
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

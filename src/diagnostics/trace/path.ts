/**
 * Models the path of one probe. A checkpoint is a point at which a host can see the packet, a hop leads from one
 * checkpoint to the next, and a sighting records that the packet was seen. Comparing the expected hops with the
 * sightings shows where the packet was lost. Pure.
 */
import { isLoopback } from "../../base/net/address.ts";
import type { PolicyVerdict } from "../../base/policy/verdict.ts";
import {
  type CipherReport,
  HOST_PLACE,
  type WatchReport,
  type ProbeProtocol,
  type ProbeOutcome,
  type Sighting,
  type SizeResult,
  type TracedNetwork,
  type RuleDrop,
} from "../../network/trace/protocol.ts";

/** A host on the path. A trace has one object for each host, so hosts can be compared with `===`. */
export interface ObservedHost {
  readonly name: string;
  readonly dataPath: string;
  /** Undefined if the host was not observed. */
  readonly report: WatchReport | undefined;
  /** Why `report` is undefined, as a clause such as "worker-2 runs Docker Engine". */
  readonly whyUnobserved: string;
}

export interface PathEnd {
  readonly name: string;
  /** Identifies the container or the host (`HOST_PLACE`) at this end. It is "" if no container is known there. */
  readonly place: string;
  /** Undefined outside the swarm. */
  readonly host: ObservedHost | undefined;
}

export interface ProbedPath {
  readonly index: number;
  readonly protocol: ProbeProtocol;
  readonly source: PathEnd & { readonly host: ObservedHost };
  /** The address to which the source sends the probe. */
  readonly address: string;
  /** The host at whose published port the probe enters. */
  readonly entry?: ObservedHost | undefined;
  readonly published?:
    | {
        readonly port: number;
        readonly owner: string;
        readonly isMesh: boolean;
        readonly proxied: boolean;
        readonly isCompose?: boolean;
      }
    | undefined;
  readonly target: PathEnd & { readonly address: string; readonly port: number };
  /** The network of the last hop; undefined if the target is reached by routing. */
  readonly network: TracedNetwork | undefined;
  /** The target's network, if the source is not connected to it. */
  readonly otherNetwork: string;
  readonly tunnelPort: number;
  /** The first fault in the source host's plan or kernel state; "" for none. */
  readonly fault: string;
  /** The source's own interfaces have the address, although it belongs to another container. */
  readonly isShadowed?: boolean;
  /** The MAC in the source's neighbour entry for the address, if it is not that of the address's owner. */
  readonly staleMac?: string;
  readonly result: ProbeOutcome;
  /** A ping was sent in place of a UDP probe, because the datagram could have reached the application. */
  readonly isSubstitute: boolean;
  /** An ACK and data followed the reply to a SYN. */
  readonly hasSegments?: boolean;
  /**
   * For a lost probe: whether a ping from the target reached the source's host, or a ping to the target got a reply.
   */
  readonly reversePasses?: boolean | undefined;
  readonly pingPasses?: boolean | undefined;
  /** For a lost probe: whether the data path address at the far end of its tunnel responds to the host's pings. */
  readonly hostResponds?: boolean | undefined;
  readonly size?: SizeResult | undefined;
  readonly policy?: PolicyVerdict | undefined;
}

export interface Checkpoint {
  readonly host: ObservedHost | undefined;
  readonly at: Sighting["at"];
  /** The source or target that the checkpoint belongs to. Set if `at` is "socket" or "interface". */
  readonly end?: PathEnd;
  /** Whether the probe is leaving at this checkpoint. Its reply travels in the opposite direction. */
  readonly outgoing: boolean;
  /** The host at the other end of the tunnel. Set if `at` is "wire" and the probe is encapsulated. */
  readonly peer?: ObservedHost;
}

/**
 * What a packet crosses between two checkpoints:
 * - `container`: a container's own packet filters.
 * - `bridge`: the bridge of an overlay network.
 * - `tunnel`, `local`, `forward`: the host's filters for tunnel packets, its own packets and forwarded packets.
 * - `link`: the network between hosts.
 */
export type Crossing = "container" | "bridge" | "tunnel" | "local" | "forward" | "link";

export interface Hop {
  readonly from: Checkpoint;
  readonly through: Crossing;
  readonly to: Checkpoint;
  readonly isReply: boolean;
}

/** The probe's hops, in order. */
export function hopsOf({ source, entry, target, network, address }: ProbedPath): Hop[] {
  // A host behind NAT does not have its public address, so packets for it go out to the router.
  const own = source.host.report?.addresses ?? [];
  const isHairpin =
    (entry !== undefined || target.place === HOST_PLACE) &&
    own.length > 0 &&
    !own.includes(address) &&
    !isLoopback(address);
  const hops: Hop[] = [];
  let from: Checkpoint = { host: source.host, at: "socket", end: source, outgoing: true };
  const add = (through: Crossing, to: Checkpoint) => {
    hops.push({ from, through, to, isReply: false });
    from = to;
  };
  const arrive = (through: Crossing) => {
    const { host } = target;
    if (target.place === HOST_PLACE) add("local", { host, at: "socket", end: target, outgoing: false });
    else {
      add(through, { host, at: "interface", end: target, outgoing: false });
      add("container", { host, at: "socket", end: target, outgoing: false });
    }
    return hops;
  };
  if (!entry && !isHairpin && source.host === target.host && source.place === target.place) {
    add(source.place === HOST_PLACE ? "local" : "container", {
      host: source.host,
      at: "socket",
      end: target,
      outgoing: false,
    });
    return hops;
  }
  const isContainer = source.place !== HOST_PLACE;
  if (isContainer) add("container", { host: source.host, at: "interface", end: source, outgoing: true });
  const isOverlay = network?.driver === "overlay";
  if (!entry && network && !isOverlay && network.driver !== "bridge") return arrive("link");
  const next = entry ?? (isOverlay ? source.host : target.host);
  if (next !== source.host || isHairpin) {
    add(isContainer ? "forward" : "local", { host: source.host, at: "wire", outgoing: true });
    add("link", { host: next, at: "wire", outgoing: false });
  }
  const across = isOverlay && !entry ? "bridge" : "forward";
  if (!isOverlay || !next || !target.host || target.host === next) return arrive(across);
  add(across, { host: next, at: "tunnel", outgoing: true });
  add("tunnel", { host: next, at: "wire", outgoing: true, peer: target.host });
  add("link", { host: target.host, at: "wire", outgoing: false, peer: next });
  add("tunnel", { host: target.host, at: "tunnel", outgoing: false });
  return arrive("bridge");
}

/** The probe's hops, then those of its reply. */
export function roundTripOf(path: ProbedPath): Hop[] {
  const there = hopsOf(path);
  const back = there.toReversed().map(({ from, through, to }) => ({ from: to, through, to: from, isReply: true }));
  return [...there, ...back];
}

export const isOutgoing = ({ to, isReply }: Hop): boolean => to.outgoing !== isReply;

export const isPathEncrypted = ({ network }: ProbedPath): boolean =>
  network !== undefined && network.encryption !== "none";

export const cipherAt = ({ host, peer }: Checkpoint): CipherReport | undefined =>
  host?.report?.ciphers.find((cipher) => cipher.peer === peer?.dataPath);

/** The sighting of the probe, or of its reply, at the end of a hop. */
export const sightingAfter = (path: ProbedPath, hop: Hop): Sighting | undefined => sightingsAfter(path, hop)[0];

/** Returns all sightings at the end of a hop. There are several if devices are stacked, such as a VLAN on a bond. */
export function sightingsAfter(path: ProbedPath, hop: Hop): Sighting[] {
  const { host, at, end, peer } = hop.to;
  return (host?.report?.sightings ?? []).filter(
    (sighting) =>
      sighting.index === path.index &&
      sighting.at === at &&
      (sighting.kind !== "request") === hop.isReply &&
      sighting.outgoing === isOutgoing(hop) &&
      (end === undefined || sighting.place === end.place) &&
      (at !== "wire" || (sighting.tunnelSource !== "") === (peer !== undefined)),
  );
}

/** The destination that the packet has at the end of a hop, whether or not it got there. */
export function destinationAt(path: ProbedPath, hop: Hop): string {
  const known = hop.to.peer?.dataPath ?? sightingAfter(path, hop)?.address;
  if (known) return known;
  if (hop.isReply) return sightingAfter(path, { ...hop, isReply: false })?.source || path.result.source;
  return path.entry ? path.address : path.target.address;
}

/** The observed namespaces of the path's hosts. */
export function placesOf({ source, entry, target }: ProbedPath) {
  return [...new Set([source.host, entry ?? source.host, target.host ?? source.host])].flatMap((host) =>
    Object.entries(host.report?.accounts ?? {}).map(([place, account]) => {
      const end = [source, target].find((candidate) => candidate.host === host && candidate.place === place);
      return { host, place, account, name: end ? pathEndLabel(end) : host.name };
    }),
  );
}

/** Returns the sighting of the probe after it passed the target's filters, or undefined if it was not seen there. */
export function deliveryOf(path: ProbedPath): Sighting | undefined {
  const last = hopsOf(path).at(-1);
  return last && sightingAfter(path, last);
}

export interface Trail {
  /** The hops that the probe and its reply are known to have completed. */
  readonly passed: readonly Hop[];
  /** The first hop that they are not known to have completed; undefined after a round trip. */
  readonly lost: Hop | undefined;
}

/** Determines how far the probe and its reply got, from the last checkpoint at which either was seen. */
export function trailOf(path: ProbedPath): Trail {
  const hops = roundTripOf(path);
  const { reply } = path.result;
  if (reply === "accept") return { passed: hops, lost: undefined };
  // A filter's rejection looks like a reply, but does not show that the probe went any further.
  const countsReplies = deliveryOf(path) !== undefined || (reply === "none" && !path.target.host?.report);
  let next = hops.findLastIndex((hop) => (countsReplies || !hop.isReply) && sightingAfter(path, hop)) + 1;
  // An encrypted probe cannot be recognized between hosts, so any encrypted traffic with the peer counts instead.
  for (let hop = hops[next]; hop && isPathEncrypted(path); hop = hops[++next]) {
    const cipher = cipherAt(hop.to);
    if (!(isOutgoing(hop) ? cipher?.sent : cipher?.received)) break;
  }
  return { passed: hops.slice(0, next), lost: hops[next] };
}

/** Finds the rule that dropped the probe or its reply on this hop's host. `place` identifies the rule's namespace. */
export function dropAt({ index }: ProbedPath, hop: Hop): (RuleDrop & { readonly place: string }) | undefined {
  const peer = (hop.to.peer ?? hop.from.peer)?.dataPath;
  const isIt = (drop: RuleDrop) =>
    (drop.index === index && drop.segment === "") ||
    (drop.index < 0 && hop.through === "tunnel" && (isOutgoing(hop) ? drop.address : drop.source) === peer);
  const accounts = hop.through === "link" ? [] : Object.entries(hop.to.host?.report?.accounts ?? {});
  return accounts.flatMap(([place, { drops }]) => drops.filter(isIt).map((drop) => ({ ...drop, place })))[0];
}

export const pathEndLabel = ({ name, place, host }: PathEnd): string =>
  host && place !== HOST_PLACE && place !== "" ? `${name} on ${host.name}` : name;

/** Names the protocol and port that a firewall between the hosts sees, such as "UDP port 4789" in an overlay. */
export function carrierOf(path: ProbedPath, { from, to }: Hop): string {
  if (!from.peer && !to.peer) {
    const port = path.entry ? path.published?.port : path.target.port;
    return path.protocol === "icmp" ? "ICMP" : `${path.protocol.toUpperCase()} port ${port}`;
  }
  const carriers = { none: `UDP port ${path.tunnelPort}`, esp: "ESP (IP protocol 50)", wireguard: "UDP port 51872" };
  return carriers[path.network?.encryption ?? "none"];
}

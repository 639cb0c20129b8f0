/**
 * Probes a route: starts watching on each host, sends the probes, and gathers what the hosts saw. `route.ts` defines
 * the terms "way" and "front".
 */
import { randomInt } from "node:crypto";
import {
  type WatchReport,
  MAX_TOKEN,
  type ProbeOutcome,
  type ProbeSpec,
  type SizeResult,
  HOST_PLACE,
} from "../../network/trace/protocol.ts";
import { type TraceNode, whyFailed } from "./agents.ts";
import type { TraceDestination } from "./destination.ts";
import type { ObservedHost, ProbedPath } from "./path.ts";
import type { RoutedWay, TraceRoute } from "./route.ts";
import type { TraceSource } from "./scope.ts";

/**
 * At most this many ways are probed. Each probe is identified by an index: the ways have the indexes below `MAX_WAYS`,
 * the probe to the front has `MAX_WAYS`, and a follow-up ping has the index of its probe plus `FOLLOW_UP`.
 */
export const MAX_WAYS = 32;
const FOLLOW_UP = 64;
/** The first index of the pings to other hosts. Their indexes end below `FOLLOW_UP`. */
const HOST_PINGS = MAX_WAYS + 1;
/**
 * An ACK and data follow the SYN only for the front and for this many ways, because each packet causes many nftables
 * trace events on the hosts.
 */
const MAX_CONTINUED = 8;
const TIMEOUT_MS = 2_000;
/** UDP probes are answered by the target's daemon, which on a busy host is slower than the kernel. */
const UDP_TIMEOUT_MS = 4_000;
/** WireGuard repeats an unanswered handshake every five seconds, and sends nothing in between. */
const WIREGUARD_TIMEOUT_MS = 5_500;
const FOLLOW_UP_TIMEOUT_MS = 500;

interface Probe {
  readonly spec: ProbeSpec;
  readonly source: TraceSource;
  /** Undefined for the probe to the front, until the load balancer's choice is seen. */
  readonly way: RoutedWay | undefined;
  readonly isFront: boolean;
}

export interface ProbedRoute {
  /** The probe through the load balancer. */
  readonly front: ProbedPath | undefined;
  readonly paths: ReadonlyMap<RoutedWay, ProbedPath>;
  readonly unobserved: readonly string[];
}

/** Chooses up to `MAX_WAYS` ways, round-robin by host, so that as many hosts as possible are covered. */
export function spread(ways: readonly RoutedWay[]): RoutedWay[] {
  const ranked = [...Map.groupBy(ways, ({ node }) => node).values()].flatMap((some) =>
    some.map((way, rank) => ({ way, rank })),
  );
  return ranked
    .sort((a, b) => a.rank - b.rank)
    .slice(0, MAX_WAYS)
    .map(({ way }) => way);
}

export async function probeRoute(
  route: TraceRoute,
  to: TraceDestination,
  admitted: readonly string[],
  signal: AbortSignal,
): Promise<ProbedRoute> {
  const { source, entry } = route;
  const ways = spread(route.ways);
  const token = randomInt(1, MAX_TOKEN);
  // The node from which packets go on to the targets: the node with the published port, or else the source's.
  const hub = entry?.node ?? source.node;
  const balancer = entry?.port.balancer
    ? { node: hub, name: "the routing mesh", place: entry.port.balancer }
    : undefined;
  const nodes = new Set([source.node, hub, ...ways.flatMap(({ node }) => node ?? [])]);
  const dataPathOf = (node: TraceNode) =>
    node === hub ? route.tunnel.dataPath : (ways.find((way) => way.node === node)?.host ?? "");
  const encryption = ways.find(({ via }) => via && via.encryption !== "none")?.via?.encryption ?? "none";

  const sessions = new Map<TraceNode, string>();
  // The nodes that cannot observe the probes, each with the reason.
  const blind = new Map<TraceNode, string>();
  const onEach = (job: (node: TraceNode, agent: NonNullable<TraceNode["agent"]>) => Promise<void>) =>
    Promise.all(
      [...nodes].map(async (node) => {
        if (!node.agent) return void blind.set(node, node.why);
        await job(node, node.agent).catch((error) => blind.set(node, whyFailed(node, error)));
      }),
    );
  const reports = new Map<TraceNode, WatchReport>();
  const results = new Map<number, ProbeOutcome>();
  // The nodes that can intercept an ACK and data after the SYN. These are sent only if every node on the path can.
  const takers = new Set<TraceNode>();
  const isContinued = ({ spec, way }: Probe) =>
    spec.protocol === "tcp" &&
    !entry?.port.proxied &&
    (way ? spec.index < MAX_CONTINUED : ways.length === route.ways.length) &&
    [source.node, hub, ...(way ? [way] : ways).map(({ node }) => node)].every((node) => node && takers.has(node));
  const send = (probes: readonly Probe[], timeoutMs: number) =>
    Promise.all(
      [...Map.groupBy(probes, (probe) => probe.source.node)].map(async ([{ agent }, some]) => {
        const continued = some.filter(isContinued).map(({ spec }) => spec.index);
        const sent = await agent?.send({ token, continued, timeoutMs, probes: some.map(({ spec }) => spec) }, signal);
        for (const result of sent ?? []) results.set(result.index, result);
      }),
    );

  await onEach(async (node, agent) => {
    const places = [source, balancer].flatMap((end) => (end?.node === node ? [end.place] : []));
    const targets = ways.flatMap((way) => (way.node === node ? [way.place] : []));
    const peers = (node === hub ? ways.map(({ host }) => host) : [dataPathOf(hub)]).filter(Boolean);
    const isIpv6 = ways.some(({ address }) => address.includes(":"));
    const request = {
      token,
      protocol: to.protocol,
      isIpv6,
      places,
      targets,
      encryption,
      peers: [...new Set(peers)],
      admitted: node === source.node ? admitted.slice(0, MAX_WAYS) : [],
    };
    const { session, missing, takesSegments } = await agent.watch(request, signal);
    sessions.set(node, session);
    const [reason] = Object.values(missing);
    if (reason !== undefined) blind.set(node, `${node.name} cannot watch the container: ${reason}`);
    else if (takesSegments) takers.add(node);
  });

  // A UDP probe is sent only if the target's host can intercept it before it reaches the application.
  const isSafe = ({ node }: RoutedWay) =>
    to.protocol !== "udp" || to.isLookup === true || (node !== undefined && !blind.has(node));
  const specOf = (index: number, { place }: TraceSource, address: string, safe: boolean): ProbeSpec =>
    safe
      ? { index, place, address, protocol: to.protocol, port: to.port }
      : { index, place, address, protocol: "icmp", port: 0 };
  const probes = ways.map((way, index): Probe => {
    const isFront = entry !== undefined && !balancer;
    const from = balancer ?? source;
    return { spec: specOf(index, from, isFront ? route.front : way.address, isSafe(way)), source: from, way, isFront };
  });
  const isCovered = to.protocol !== "udp" || (ways.length === route.ways.length && ways.every(isSafe));
  if (route.front !== "" && (balancer || !entry) && isCovered) {
    probes.push({ spec: specOf(MAX_WAYS, source, route.front, true), source, way: undefined, isFront: true });
  }
  const followUps = new Map<Probe, Probe>();
  // Collecting also ends the watch, so it is done even if the client has gone.
  const collect = () => {
    const sources = [...results.values()].map((result) => result.source);
    const all = [route.front, ...ways.map(({ address }) => address), ...sources, ...[...nodes].map(dataPathOf)];
    const addresses = [...new Set(all)].filter(Boolean);
    return onEach(async (node, agent) => {
      const session = sessions.get(node);
      const report = session && (await agent.collect({ session, addresses }, new AbortController().signal));
      if (report && !blind.has(node)) reports.set(node, report);
    });
  };
  try {
    await send(probes, timeoutOf(to, encryption));
  } catch (error) {
    // The source may still be sending. For UDP, let the watches expire, so that they keep intercepting the probes.
    if (to.protocol !== "udp") await collect();
    throw error;
  }
  for (const probe of probes) {
    const next = followUp(probe, results.get(probe.spec.index), blind);
    if (next) followUps.set(probe, next);
  }
  const silent = probes.flatMap(
    ({ way, spec }) => (results.get(spec.index)?.reply === "none" && (way ?? ways[0])?.host) || [],
  );
  const hostPings = [...new Set(silent)].slice(0, FOLLOW_UP - HOST_PINGS).map((address, at): Probe => {
    const from = { node: hub, name: hub.name, place: HOST_PLACE };
    return { spec: specOf(HOST_PINGS + at, from, address, false), source: from, way: undefined, isFront: false };
  });
  // The measurements and pings only add detail, so their failures are ignored.
  const [sizes] = await Promise.all([
    measurePaths(probes, results, token, signal),
    send([...followUps.values(), ...hostPings], FOLLOW_UP_TIMEOUT_MS).catch(() => {}),
  ]);
  await collect();

  const observed = new Map([...nodes].map((node) => [node, observedHost(node)]));
  function observedHost(node: TraceNode): ObservedHost {
    return {
      name: node.name,
      dataPath: dataPathOf(node),
      report: reports.get(node),
      whyUnobserved: blind.get(node) ?? "",
    };
  }
  const hostOf = (node: TraceNode) => observed.get(node) ?? observedHost(node);

  function pathOf(probe: Probe): ProbedPath | undefined {
    const { spec, source: from, isFront } = probe;
    const seen = [...reports.values()]
      .flatMap(({ sightings }) => sightings)
      .filter(({ index }) => index === spec.index);
    const way =
      probe.way ??
      ways.find((candidate) => seen.some(({ kind, address }) => kind === "request" && address === candidate.address)) ??
      ways[0];
    const result = results.get(spec.index);
    if (!way || !result) return undefined;
    const next = followUps.get(probe);
    const isReverse = next !== undefined && next.source !== from;
    const hostPing = results.get(hostPings.find((ping) => ping.spec.address === way.host)?.spec.index ?? -1);
    const cameBack = reports
      .get(from.node)
      ?.sightings.some(({ index, at, outgoing }) => index === next?.spec.index && at === "tunnel" && !outgoing);
    return {
      index: spec.index,
      protocol: spec.protocol,
      address: spec.address,
      result,
      hasSegments: isContinued(probe),
      isSubstitute: spec.protocol !== to.protocol,
      source: { name: from.name, place: from.place, host: hostOf(from.node) },
      entry: entry && isFront ? hostOf(entry.node) : undefined,
      published: entry?.port,
      target: {
        name: way.name,
        place: way.place,
        address: way.address,
        port: way.port || to.port,
        host: way.node && hostOf(way.node),
      },
      network: way.via,
      otherNetwork: way.otherNetwork,
      tunnelPort: route.tunnel.port,
      fault: way.steps.find(({ ok }) => !ok)?.what ?? "",
      isShadowed: way.isShadowed,
      staleMac: way.staleMac,
      reversePasses: isReverse ? cameBack : undefined,
      pingPasses: next && !isReverse ? results.get(next.spec.index)?.reply === "accept" : undefined,
      hostResponds: hostPing && hostPing.reply === "accept",
      size: sizes.get(probe),
    };
  }
  const paths = new Map<RoutedWay, ProbedPath>();
  let front: ProbedPath | undefined;
  for (const probe of probes) {
    const path = pathOf(probe);
    if (!probe.way) front = path;
    else if (path) paths.set(probe.way, path);
  }
  return { front, paths, unobserved: [...blind.values()] };
}

function timeoutOf({ protocol }: TraceDestination, encryption: string): number {
  if (encryption === "wireguard") return WIREGUARD_TIMEOUT_MS;
  return protocol === "udp" ? UDP_TIMEOUT_MS : TIMEOUT_MS;
}

/**
 * Returns the ping to send after a lost probe. It goes from the target to the source, to test the opposite direction.
 * If the target is not observed, it goes to the target instead, to test the path regardless of the port.
 */
function followUp(
  { spec, source, way, isFront }: Probe,
  result: ProbeOutcome | undefined,
  blind: ReadonlyMap<TraceNode, string>,
): Probe | undefined {
  if (result?.reply !== "none" || !way || isFront) return undefined;
  const ping = { index: spec.index + FOLLOW_UP, protocol: "icmp", port: 0 } as const;
  const { node, name, place } = way;
  if (!node || blind.has(node))
    return spec.protocol === "icmp" ? undefined : { spec: { ...spec, ...ping }, source, way, isFront };
  if (way.host === "") return undefined;
  return { spec: { ...ping, place, address: result.source }, source: { node, name, place }, way, isFront };
}

/**
 * Checks loss, full-size packets and real TCP once for each tunnel that a probe passed. An outside address gets pings
 * from the host, since the ICMP errors that they cause would change the container's routes.
 */
async function measurePaths(
  probes: readonly Probe[],
  results: ReadonlyMap<number, ProbeOutcome>,
  token: number,
  signal: AbortSignal,
) {
  const sizes = new Map<Probe, SizeResult>();
  const passed = probes.filter(
    ({ way, spec }) => way && (way.host || !way.node) && results.get(spec.index)?.reply === "accept",
  );
  await Promise.all(
    [...Map.groupBy(passed, ({ way }) => way?.host).values()].map(async (same) => {
      const [first] = same;
      if (!first?.way) return;
      const { host, network } = first.way;
      const request = {
        place: host || network ? first.spec.place : HOST_PLACE,
        address: first.spec.address,
        token,
        host,
        network,
      };
      const size = await first.source.node.agent?.measure(request, signal).catch(() => undefined);
      for (const probe of host ? same : [first])
        sizes.set(probe, size ?? { mtu: 0, largest: 0, sent: 0, lost: 0, tcp: undefined });
    }),
  );
  return sizes;
}

/**
 * Gathers the blocked data paths, which are pairs of hosts between which overlay traffic is lost. Every host knows its
 * own blocked paths. A manager also knows the paths that other nodes have reported to the swarm's store.
 */
import type { BlockedPath, Node } from "#proto/docker/swarmkit/objects_pb.js";
import type { EngineContext } from "../../engine/context.ts";
import { aboutHost, type FindingSubject, subjectOf } from "./findings.ts";
import { linksOf, pathFindings, type ReportedPath } from "./path-findings.ts";
import type { Finding } from "./types.ts";
import type { NodeRow } from "../rows/types.ts";
import { controlIfAny } from "../../swarm/optional-control.ts";
import { isDown, localBlockedPaths, peerFinder } from "../../engine/swarm/blocked-paths.ts";

const DEFAULT_PORT = 4789;

/** Names both ends of each path. Paths to nodes that are down are left out. Pure. */
function namedPaths(
  reports: readonly { readonly reporter: FindingSubject; readonly paths: readonly BlockedPath[] }[],
  nodes: readonly Node[],
): ReportedPath[] {
  if (reports.every(({ paths }) => paths.length === 0)) return [];
  const peerOf = peerFinder(nodes);
  return reports.flatMap(({ reporter, paths }) =>
    paths.flatMap((path) => {
      const node = peerOf(path);
      return isDown(node) ? [] : { ...path, reporter, peer: node ? subjectOf(node) : aboutHost(path.host) };
    }),
  );
}

/** The blocked paths that each node has reported. The report of a node that is down is stale, and is left out. */
const storedReports = (nodes: readonly Node[]) =>
  nodes
    .filter((node) => node.blockedPaths.length > 0 && !isDown(node))
    .map((node) => ({ reporter: subjectOf(node), paths: node.blockedPaths }));

/** The field `blockedPaths` of the nodes' rows, by node id. */
export function blockedPathsByNode(nodes: readonly Node[]): Map<string, NonNullable<NodeRow["blockedPaths"]>> {
  const links = namedPaths(storedReports(nodes), nodes).flatMap((path) =>
    linksOf(path).map((link) => ({ ...link, encryption: path.encryption })),
  );
  // Remove duplicates, because the nodes at both ends may report the same path.
  const distinct = new Map(links.map((link) => [[link.from.name, link.to.name, link.encryption].join(" "), link]));
  const byNode = new Map<string, NonNullable<NodeRow["blockedPaths"]>>();
  for (const { from, to, ...rest } of distinct.values()) {
    const row = { from: from.name, to: to.name, ...rest };
    for (const { about } of [from, to]) byNode.set(about, [...(byNode.get(about) ?? []), row]);
  }
  return byNode;
}

type Sources = Pick<EngineContext, "swarm" | "network" | "hostname">;

export const dataPathPortOf = (ctx: Sources): number => ctx.swarm()?.node.local().dataPathPort || DEFAULT_PORT;

/** Returns this host as the subject of a finding: its swarm node on a manager, and otherwise its host name. */
export function ownSubject(ctx: Sources): FindingSubject {
  const node = ctx.swarm()?.node;
  const own = node && controlIfAny(node)?.node(node.local().nodeId);
  return own ? subjectOf(own) : aboutHost(ctx.hostname);
}

export function knownBlockedPaths(ctx: Sources): ReportedPath[] {
  const nodes = controlIfAny(ctx.swarm()?.node)?.nodes() ?? [];
  const own = { reporter: ownSubject(ctx), paths: localBlockedPaths(ctx.network) };
  return namedPaths(
    [own, ...storedReports(nodes).filter(({ reporter }) => reporter.about !== own.reporter.about)],
    nodes,
  );
}

export const blockedPathFindings = (ctx: Sources): Finding[] =>
  pathFindings(knownBlockedPaths(ctx), dataPathPortOf(ctx));

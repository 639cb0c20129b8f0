/** Blocked data paths: this host's own, and on a manager those that the other nodes report with their heartbeats. */
import { create } from "@bufbuild/protobuf";
import { type BlockedPath, BlockedPathSchema, type Node } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeStatus_State } from "#proto/docker/swarmkit/types_pb.js";
import { hostOfAddress } from "../../base/net/host-port.ts";
import type { DataPath } from "../../network/inspect/types.ts";
import type { NetworkController } from "../../network/types.ts";
import type { EngineContext } from "../context.ts";
import type { EngineEvent } from "../types.ts";
import { aboutHost, type FindingSubject, subjectOf } from "../watch/findings.ts";
import { linksOf, pathFindings, type ReportedPath } from "../watch/path-findings.ts";
import type { Finding, NodeRow } from "../watch/types.ts";
import { controlIfAny } from "./control.ts";

const DEFAULT_PORT = 4789;

const blockedPathOf = ({ host, nodeAddress, network, encryption, blocked }: DataPath): BlockedPath =>
  create(BlockedPathSchema, { host, nodeAddress, network, encryption, direction: blocked ?? "" });

export const localBlockedPaths = ({ dataPaths }: NetworkController): BlockedPath[] =>
  dataPaths.blocked().map(blockedPathOf);

const isDown = (node: Node | undefined): boolean => node?.status?.state === NodeStatus_State.DOWN;

/** Finds the node at the other end of a path. One that is down may have left its address to a newer one. */
function peerFinder(nodes: readonly Node[]): (path: BlockedPath) => Node | undefined {
  const byAddress = new Map<string, Node>();
  for (const node of nodes.toSorted((a, b) => Number(isDown(b)) - Number(isDown(a)))) {
    for (const address of [node.status?.addr, hostOfAddress(node.managerStatus?.addr ?? "")]) {
      if (address) byAddress.set(address, node);
    }
  }
  return ({ nodeAddress, host }) => byAddress.get(nodeAddress) ?? byAddress.get(host);
}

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

/** What nodes reported before they went down is left out. */
const storedReports = (nodes: readonly Node[]) =>
  nodes
    .filter((node) => node.blockedPaths.length > 0 && !isDown(node))
    .map((node) => ({ reporter: subjectOf(node), paths: node.blockedPaths }));

/** The field `blockedPaths` of the nodes' rows, by node id. */
export function blockedPathsByNode(nodes: readonly Node[]): Map<string, NonNullable<NodeRow["blockedPaths"]>> {
  const links = namedPaths(storedReports(nodes), nodes).flatMap((path) =>
    linksOf(path).map((link) => ({ ...link, encryption: path.encryption })),
  );
  // Both ends may report a path.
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

/** This host as the subject of a finding: its node on a manager. */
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

/** For `docker info` and `skein show`. */
export const blockedPathWarnings = (ctx: Sources): string[] =>
  blockedPathFindings(ctx).map(({ what, remedy }) => `${what}. ${remedy}`);

type PathEvent = Pick<EngineEvent, "type" | "action" | "id" | "attributes" | "scope">;

/** The event of the host that made the observation. The attribute names are a public interface. */
export function localPathEvent({ host, network, encryption, blocked }: DataPath): PathEvent {
  const attributes = { name: host, network, encryption, ...(blocked && { direction: blocked }) };
  return { type: "network", action: blocked ? "path_blocked" : "path_cleared", id: host, scope: "local", attributes };
}

/** The events of a manager when a node's report changes. */
export function nodePathEvents(node: Node, old: Node, nodes: () => readonly Node[]): PathEvent[] {
  const isSame = (a: BlockedPath, b: BlockedPath) => a.host === b.host && a.encryption === b.encryption;
  const blocked = node.blockedPaths.filter(
    (path) => !old.blockedPaths.some((one) => isSame(one, path) && one.direction === path.direction),
  );
  const cleared = old.blockedPaths.filter((path) => !node.blockedPaths.some((one) => isSame(one, path)));
  if (blocked.length + cleared.length === 0) return [];
  const peerOf = peerFinder(nodes());
  const event = (action: string, path: BlockedPath, more = {}): PathEvent => {
    const other = peerOf(path);
    const { network, encryption } = path;
    const peer = other ? subjectOf(other).name : path.host;
    const attributes = { name: subjectOf(node).name, peer, network, encryption, ...more };
    return { type: "node", action, id: node.id, scope: "swarm", attributes };
  };
  return [
    ...blocked.map((path) => event("path_blocked", path, { direction: path.direction })),
    ...cleared.map((path) => event("path_cleared", path)),
  ];
}

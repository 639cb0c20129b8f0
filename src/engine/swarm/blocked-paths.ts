/**
 * Reports blocked data paths, which are paths to other hosts on which overlay traffic is lost. It converts them for
 * this node's heartbeats, and builds the `path_blocked` and `path_cleared` events.
 */
import { create } from "@bufbuild/protobuf";
import { type BlockedPath, BlockedPathSchema, type Node } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeStatus_State } from "#proto/docker/swarmkit/types_pb.js";
import { hostOfAddress } from "../../base/net/host-port.ts";
import type { DataPath } from "../../network/inspect/types.ts";
import type { NetworkController } from "../../network/types.ts";
import { nodeNameOf } from "../../swarm/status/names.ts";
import type { EngineEvent } from "../types.ts";

const blockedPathOf = ({ host, nodeAddress, network, encryption, blocked }: DataPath): BlockedPath =>
  create(BlockedPathSchema, { host, nodeAddress, network, encryption, direction: blocked ?? "" });

export const localBlockedPaths = ({ dataPaths }: NetworkController): BlockedPath[] =>
  dataPaths.blocked().map(blockedPathOf);

export const isDown = (node: Node | undefined): boolean => node?.status?.state === NodeStatus_State.DOWN;

/**
 * Returns a function that finds the node at the far end of a path. Nodes that are down have the lowest priority,
 * because a newer node may have taken over the address.
 */
export function peerFinder(nodes: readonly Node[]): (path: BlockedPath) => Node | undefined {
  const byAddress = new Map<string, Node>();
  for (const node of nodes.toSorted((a, b) => Number(isDown(b)) - Number(isDown(a)))) {
    for (const address of [node.status?.addr, hostOfAddress(node.managerStatus?.addr ?? "")]) {
      if (address) byAddress.set(address, node);
    }
  }
  return ({ nodeAddress, host }) => byAddress.get(nodeAddress) ?? byAddress.get(host);
}

type PathEvent = Pick<EngineEvent, "type" | "action" | "id" | "attributes" | "scope">;

/** The local event for a path that this host found blocked or cleared. The attribute names are a public interface. */
export function localPathEvent({ host, network, encryption, blocked }: DataPath): PathEvent {
  const attributes = { name: host, network, encryption, ...(blocked && { direction: blocked }) };
  return { type: "network", action: blocked ? "path_blocked" : "path_cleared", id: host, scope: "local", attributes };
}

/** The events that a manager emits when a node's list of blocked paths changes. */
export function nodePathEvents(node: Node, old: Node, nodes: () => readonly Node[]): PathEvent[] {
  const isSame = (a: BlockedPath, b: BlockedPath) => a.host === b.host && a.encryption === b.encryption;
  const blocked = node.blockedPaths.filter(
    (path) => !old.blockedPaths.some((oldPath) => isSame(oldPath, path) && oldPath.direction === path.direction),
  );
  const cleared = old.blockedPaths.filter(
    (path) => !node.blockedPaths.some((currentPath) => isSame(currentPath, path)),
  );
  if (blocked.length + cleared.length === 0) return [];
  const peerOf = peerFinder(nodes());
  const event = (action: string, path: BlockedPath, more = {}): PathEvent => {
    const other = peerOf(path);
    const { network, encryption } = path;
    const peer = other ? nodeNameOf(other) : path.host;
    const attributes = { name: nodeNameOf(node), peer, network, encryption, ...more };
    return { type: "node", action, id: node.id, scope: "swarm", attributes };
  };
  return [
    ...blocked.map((path) => event("path_blocked", path, { direction: path.direction })),
    ...cleared.map((path) => event("path_cleared", path)),
  ];
}

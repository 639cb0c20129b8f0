/**
 * The nodes to which no other can connect. On a swarm that encrypts with WireGuard, such a worker is "behind NAT", and
 * is reached through the tunnel. Elsewhere it is "unreached", and stays off overlay networks. A node reports either
 * fact among its plugins. Pure.
 */
import { createHash } from "node:crypto";
import type { Network, Node } from "#proto/docker/swarmkit/objects_pb.js";
import type { NodeDescription } from "#proto/docker/swarmkit/types_pb.js";
import { canonicalIp } from "../../base/net/address.ts";
import { fromBytes } from "../../base/net/ip-bytes.ts";
import { shown } from "../../base/text.ts";
import { requiredEncryptionOf } from "../manager/deciding/overlay/encryption.ts";
import { isTunnelled } from "../manager/deciding/overlay/overlay-support.ts";
import { hasFeature } from "../specs/features.ts";
import { nodeNameOf } from "./names.ts";

/** The plugin of a node behind NAT. Its name is the node's address on its own network. */
export const NAT_PLUGIN_TYPE = "Nat";
/** The plugin whose name is a node's advertised address, if that differs from its data path address. */
export const GOSSIP_PLUGIN_TYPE = "Gossip";
export const unreachedPlugin = { type: "Condition", name: "Unreached" } as const;

type Described = { readonly description?: NodeDescription | undefined };

const addressIn = ({ description }: Described, pluginType: string): string | undefined => {
  const plugin = description?.engine?.plugins.find(({ type }) => type === pluginType);
  return plugin && canonicalIp(plugin.name);
};

export const lanAddressOf = (node: Described): string | undefined => addressIn(node, NAT_PLUGIN_TYPE);
export const gossipAddressOf = (node: Described): string | undefined => addressIn(node, GOSSIP_PLUGIN_TYPE);
export const isBehindNat = (node: Described): boolean => lanAddressOf(node) !== undefined;

const isUnreached = ({ description }: Node): boolean =>
  description?.engine?.plugins.some(
    ({ type, name }) => type === unreachedPlugin.type && name === unreachedPlugin.name,
  ) ?? false;

/**
 * Returns the address that stands for a node behind NAT, whose own addresses other nodes may have too. No packet carries
 * it. It has the family of `lanAddress`, and lies in the reserved range 240.0.0.0/4 or in a unique local prefix.
 */
export function natNodeAddress(nodeId: string, lanAddress: string): string {
  const digest = createHash("sha256").update(nodeId).digest();
  if (lanAddress.includes(":")) return fromBytes(Buffer.concat([Buffer.from("fd736b6e6e61", "hex"), digest], 16));
  return [240 + (digest.readUInt8() % 15), ...digest.subarray(1, 4)].join(".");
}

export const worksBehindNat = (network: Network | undefined): boolean =>
  !isTunnelled(network) || requiredEncryptionOf(network?.spec) === "wireguard";

/** Why the other nodes could not reach a container of this node on the network, if they could not. */
export function reachObstacle(node: Node, network: Network | undefined): "nat" | "unreached" | undefined {
  if (!isTunnelled(network)) return undefined;
  if (isUnreached(node)) return "unreached";
  return isBehindNat(node) && !worksBehindNat(network) ? "nat" : undefined;
}

/** Why the swarm cannot take a node behind NAT; "" if it can. */
export function natObstacle(nodes: readonly Node[], asManager: boolean): string {
  if (asManager) return "a manager must be reachable by all nodes, so this host can join only as a worker";
  const older = nodes.filter((node) => node.description && !hasFeature(node, "nat")).map(nodeNameOf);
  return older.length > 0
    ? `a node behind NAT needs this version of Skein on all nodes; upgrade ${shown(older.sort())}`
    : "";
}

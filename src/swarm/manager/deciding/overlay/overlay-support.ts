/**
 * Determines which nodes have connectivity on overlay networks. All hosts of a swarm use one address family for the
 * data path. Docker before release 25 tunnels only over IPv4, so in an IPv6 swarm its containers would be isolated.
 */
import type { Network, Node } from "#proto/docker/swarmkit/objects_pb.js";
import { driverName } from "../allocator/drivers.ts";
import { isSkeinNode } from "../../common/tasks.ts";
import { shown } from "../../../../base/text.ts";

/** The plugin with which Skein advertises an IPv6 data path address. */
const plugin = { type: "Tunnel", name: "ipv6" } as const;
/** The first major release of Docker that tunnels over IPv6. */
const SINCE = 25;
export const TUNNEL = "tunnels over IPv6";

export const tunnelPlugins = (dataPathAddress: string) => (dataPathAddress.includes(":") ? [plugin] : []);

/** The major, minor and patch version of a Docker node's engine; undefined if it reports none. */
export function releaseOf({ description }: Node): [number, number, number] | undefined {
  const found = /^(\d+)\.(\d+)\.(\d+)/.exec(description?.engine?.engineVersion ?? "");
  return found ? [Number(found[1]), Number(found[2]), Number(found[3])] : undefined;
}

/** Whether the data path between these nodes uses IPv6. */
export function isOverIpv6(all: Iterable<Node>): boolean {
  for (const { description } of all) {
    if (description?.engine?.plugins.some(({ type, name }) => type === plugin.type && name === plugin.name))
      return true;
  }
  return false;
}

/**
 * Whether the node runs a Docker release that cannot tunnel over IPv6. One without a version is assumed to be recent.
 */
export function lacksIpv6(node: Node): boolean {
  const [major = SINCE] = releaseOf(node) ?? [];
  return major < SINCE && !isSkeinNode(node);
}

export const isTunnelled = (network: Network | undefined): boolean => driverName(network?.spec) === "overlay";

/** A warning that lists the nodes that get no tasks on overlay networks. */
export function nodesWithoutIpv6Warning(nodes: readonly Node[]): string | undefined {
  const names = nodes.filter(lacksIpv6).map(({ description, id }) => description?.hostname || id);
  return names.length > 0 && isOverIpv6(nodes)
    ? `tasks on overlay networks do not run on nodes without ${TUNNEL}: ${shown(names)}`
    : undefined;
}

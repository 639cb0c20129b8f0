/**
 * Which nodes reach the others on overlay networks. All hosts of a swarm send each other packets over one family of addresses.
 * Docker's engines before release 25 make tunnels over IPv4 only: where it is the other one, a container there would be alone.
 */
import type { Network, Node } from "#proto/docker/swarmkit/objects_pb.js";
import { driverName } from "../allocator/drivers.ts";
import { isSkeinNode } from "../control/roles.ts";

/** The plugin by which an engine of ours tells that its data path address is of IPv6. */
const plugin = { type: "Tunnel", name: "ipv6" } as const;
const SINCE = 25;
export const TUNNEL = "tunnels over IPv6";

export const tunnelPlugins = (dataPathAddress: string) => (dataPathAddress.includes(":") ? [plugin] : []);

/** Major, minor and patch of a Docker node's engine; undefined where it tells none. */
export function releaseOf({ description }: Node): [number, number, number] | undefined {
  const found = /^(\d+)\.(\d+)\.(\d+)/.exec(description?.engine?.engineVersion ?? "");
  return found ? [Number(found[1]), Number(found[2]), Number(found[3])] : undefined;
}

/** Whether the hosts of these nodes have IPv6 addresses for each other. */
export function isOverIpv6(all: Iterable<Node>): boolean {
  for (const { description } of all) {
    if (description?.engine?.plugins.some(({ type, name }) => type === plugin.type && name === plugin.name))
      return true;
  }
  return false;
}

/** An engine that tells no release is taken for a new one. */
export function lacksIpv6(node: Node): boolean {
  const [major = SINCE] = releaseOf(node) ?? [];
  return major < SINCE && !isSkeinNode(node);
}

export const isTunnelled = (network: Network | undefined): boolean => driverName(network?.spec) === "overlay";

/** For people: the nodes that get no task on overlay networks. */
export function nodesAlone(nodes: readonly Node[]): string | undefined {
  const names = nodes.filter(lacksIpv6).map(({ description, id }) => description?.hostname || id);
  return names.length > 0 && isOverIpv6(nodes)
    ? `tasks on overlay networks do not run on nodes without ${TUNNEL}: ${shown(names)}`
    : undefined;
}

/** The first of many names. */
export const shown = (names: readonly string[]): string =>
  (names.length > 5 ? [...names.slice(0, 5), `${names.length - 5} more`] : names).join(", ");

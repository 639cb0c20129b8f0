/**
 * Tests whether a method of encryption would work between the swarm's nodes. Firewalls often drop ESP or WireGuard, and
 * a network's encryption cannot be changed later.
 */
import type { Node } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeStatus_State } from "#proto/docker/swarmkit/types_pb.js";
import { findBlockedPorts, type ProbeChannel, WIREGUARD_PORT } from "../../../../base/net/port-probe.ts";
import { shown } from "../../../../base/text.ts";
import type { Clock } from "../../../../base/time/clock.ts";
import { probePartyOf } from "../../../calls/probe-calls.ts";
import { nodeNameOf } from "../../../status/names.ts";
import type { NodeCallers } from "../../../volumes/volume-search.ts";
import { isSkeinNode } from "../../common/tasks.ts";
import { nodesWhere } from "./default-encryption.ts";
import { canEncrypt, type RequiredEncryption } from "./encryption.ts";

export interface ProbeContext {
  readonly caller: NodeCallers;
  readonly clock: Clock;
  readonly signal: AbortSignal;
}

/** A host's firewall sees the packets of ESP again after their decryption. */
const channels: Record<RequiredEncryption, readonly ProbeChannel[]> = {
  wireguard: ["wireguard"],
  esp: ["esp", "vxlan"],
};

const channelName = (channel: ProbeChannel, { VXLANUDPPort }: Node): string =>
  channel === "esp" ? "IP protocol 50" : `UDP port ${channel === "wireguard" ? WIREGUARD_PORT : VXLANUDPPort || 4789}`;

/** Returns why the method was not seen to work between the nodes. The list is empty if it was. */
export async function probeEncryption(
  method: RequiredEncryption,
  nodes: readonly Node[],
  { caller, clock, signal }: ProbeContext,
): Promise<string[]> {
  const known = [
    ...nodesWhere(nodes, (node) => !canEncrypt(node, method), "it is missing on"),
    ...nodesWhere(nodes, (node) => !isSkeinNode(node), "it cannot be tried with Docker Engine on"),
    ...nodesWhere(
      nodes,
      ({ status }) => status?.state !== NodeStatus_State.READY,
      "it cannot be tried on nodes that are down:",
    ),
  ];
  if (known.length > 0) return known;
  const parties = nodes.map((node) => probePartyOf(node, caller(node.id, signal)));
  const { blocked, failed, replies } = await findBlockedPorts(parties, () => channels[method], clock, signal);
  signal.throwIfAborted();
  const closed = Map.groupBy(
    blocked,
    ({ to, channel }) => `${channelName(channel, to.node)} of ${nodeNameOf(to.node)}`,
  );
  return [
    ...[...failed].map(([{ node }, reason]) => `${nodeNameOf(node)} did not take part in the probe: ${reason}`),
    ...[...replies].flatMap(([{ node }, { wireguardObstacle }]) =>
      method === "wireguard" && wireguardObstacle ? `on ${nodeNameOf(node)}, ${wireguardObstacle}` : [],
    ),
    ...[...closed]
      .map(
        ([port, links]) =>
          `${port} is not reachable from ${shown(links.map(({ from }) => nodeNameOf(from.node)).sort())}`,
      )
      .sort(),
  ];
}

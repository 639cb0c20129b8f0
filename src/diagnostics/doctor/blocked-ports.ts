/**
 * Probes the swarm's ports between the nodes directly. The checks through gossip and the overlays cannot do that for a
 * node that gossip does not reach, so one blocked port would hide the others.
 */
import type { Node } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeStatus_State } from "#proto/docker/swarmkit/types_pb.js";
import { findBlockedPorts, type ProbeChannel } from "../../base/net/port-probe.ts";
import { probePartyOf } from "../../swarm/calls/probe-calls.ts";
import { canEncrypt, requiredEncryptionOf } from "../../swarm/manager/deciding/overlay/encryption.ts";
import type { ProbeContext } from "../../swarm/manager/deciding/overlay/encryption-probe.ts";
import { isTunnelled } from "../../swarm/manager/deciding/overlay/overlay-support.ts";
import { hasFeature } from "../../swarm/specs/features.ts";
import type { ControlApi } from "../../swarm/types.ts";
import { subjectOf } from "../health/findings.ts";
import type { BlockedPort } from "./facts.ts";

const MAX_NODES = 64;

/** The channels that a node's overlay networks use. With WireGuard as the default, its next network will need that. */
export function dataChannelsOf(node: Node, wireguardByDefault = false): ProbeChannel[] {
  const channels = node.attachments.flatMap(({ network }): ProbeChannel[] => {
    if (!network || !isTunnelled(network)) return [];
    const method = requiredEncryptionOf(network.spec);
    if (method && !canEncrypt(node, method)) return [];
    return method === "wireguard" ? [method] : method ? [method, "vxlan"] : ["vxlan"];
  });
  return [...new Set(wireguardByDefault ? [...channels, "wireguard" as const] : channels)];
}

/** In a large swarm, it prefers the nodes that are not among the `gossipMembers`, a set of addresses. */
export async function blockedPortsOf(
  control: Pick<ControlApi, "nodes" | "cluster">,
  gossipMembers: ReadonlySet<string>,
  { caller, clock, signal }: ProbeContext,
): Promise<BlockedPort[]> {
  const isMember = ({ status }: Node) => Number(gossipMembers.has(status?.addr ?? ""));
  const { wireguardByDefault } = control.cluster();
  const parties = control
    .nodes()
    .filter((node) => node.status?.state === NodeStatus_State.READY && hasFeature(node, "port-probe"))
    .sort((a, b) => isMember(a) - isMember(b))
    .slice(0, MAX_NODES)
    .map((node) => ({
      ...probePartyOf(node, caller(node.id, signal)),
      used: dataChannelsOf(node, wireguardByDefault),
    }));
  if (parties.length < 2) return [];
  const { blocked, replies } = await findBlockedPorts(
    parties,
    (from, to) => ["gossip-tcp", "gossip-udp", ...from.used.filter((channel) => to.used.includes(channel))],
    clock,
    signal,
  );
  return blocked.flatMap(({ from, to, channel }) => {
    const [source, address] = [from, to].map((party) => replies.get(party)?.address);
    // A node whose networks have not started has no address yet.
    return source && address ? { from: subjectOf(from.node), to: subjectOf(to.node), source, address, channel } : [];
  });
}

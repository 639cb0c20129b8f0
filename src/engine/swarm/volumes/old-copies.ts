/**
 * Lists and removes old copies, which are the files that a volume had before it was moved or restored. A manager covers
 * the whole swarm, and any other node only itself.
 */
import type { Node } from "#proto/docker/swarmkit/objects_pb.js";
import { notFound, unavailable } from "../../../base/errors.ts";
import type { Clock } from "../../../base/time/clock.ts";
import { nodeNameOf } from "../../../swarm/status/names.ts";
import { controlIfAny } from "../../../swarm/optional-control.ts";
import { isGone } from "../../../swarm/volumes/copies.ts";
import { remoteTransfers } from "../../../swarm/volumes/remote-transfers.ts";
import type { OldCopy, OldCopyList } from "../../../swarm/volumes/transfers.ts";
import type { Engine } from "../../types.ts";
import { queryNode, queryNodes, tunnelTo } from "../node-query.ts";
import { encodeCall } from "../../../swarm/calls/node-call.ts";
import { volumeCalls } from "../../../swarm/calls/volume-calls.ts";

/** The timeout is long, because a node measures the size of each old copy the first time that it lists it. */
const TIMEOUT_MS = 60_000;

type Host = Pick<Engine, "swarm" | "transfers">;

export async function listOldCopies(
  { swarm, transfers }: Host,
  clock: Clock,
  timeoutMs = TIMEOUT_MS,
): Promise<OldCopyList> {
  const control = controlIfAny(swarm);
  const self = swarm?.local().nodeId ?? "";
  const on = (nodeId: string, copies: readonly OldCopy[]) =>
    copies.map((copy) => ({ ...copy, nodeId, node: nodeNameOf(control?.node(nodeId)) }));
  if (!control) return { scope: "node", copies: on(self, await transfers.oldCopies()), unreachable: [] };
  const query = { ...encodeCall(volumeCalls.oldCopies, {}), control, clock, timeoutMs };
  const ask = (node: Node) => (node.id === self ? transfers.oldCopies() : queryNode(node, query));
  const outcomes = await queryNodes(
    control.nodes().filter((node) => !isGone(node)),
    ask,
  );
  return {
    scope: "swarm",
    copies: outcomes
      .flatMap((outcome) => ("value" in outcome ? on(outcome.node.id, outcome.value) : []))
      .sort((a, b) => a.movedAt.localeCompare(b.movedAt)),
    unreachable: outcomes.flatMap((outcome) =>
      "failure" in outcome && !["docker", "older"].includes(outcome.failure.reason)
        ? { node: nodeNameOf(outcome.node), reason: outcome.failure.message }
        : [],
    ),
  };
}

/** An empty `nodeId` means this node. */
export async function removeOldCopy({ swarm, transfers }: Host, nodeId: string, id: string, volume: string) {
  if (nodeId === "" || nodeId === swarm?.local().nodeId) return await transfers.removeOldCopy(id, volume);
  const control = controlIfAny(swarm);
  if (!control) throw unavailable("only a manager can delete the old copies of another node");
  const node = control.node(nodeId);
  if (!node) throw notFound(`node ${nodeId} not found`);
  await remoteTransfers(tunnelTo(control, node)).removeOldCopy(id, volume);
}

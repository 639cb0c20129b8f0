/** Checks for promoting and demoting nodes. */
import type { Node } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeRole, RaftMemberStatus_Reachability } from "#proto/docker/swarmkit/types_pb.js";
import type { Reader } from "../../../store/memory.ts";
import { rpcError } from "../../common/errors.ts";
import { isSkeinNode } from "../../common/tasks.ts";
import { knownSchemaVersion, schemaObstacle } from "../../../specs/schema-version.ts";
import { nodeNameOf } from "../../../status/names.ts";
import { isBehindNat } from "../../../status/nat.ts";

export function checkPromotable(node: Node, view: Reader): void {
  if (isBehindNat(node))
    throw rpcError(
      "FailedPrecondition",
      `node ${nodeNameOf(node)} cannot be promoted: a manager must be reachable by all nodes, and this one is behind NAT or a firewall. To change that, open the swarm's ports to it, and have it leave and join again`,
    );
  const obstacle = isSkeinNode(node) && schemaObstacle(knownSchemaVersion(node), view);
  if (obstacle)
    throw rpcError(
      "FailedPrecondition",
      `node ${nodeNameOf(node)} cannot be promoted until it is upgraded: ${obstacle}`,
    );
  if (isSkeinNode(node)) return;
  throw rpcError(
    "FailedPrecondition",
    `node ${nodeNameOf(node)} cannot be promoted: this swarm is managed by Skein, whose managers keep their state in etcd, and the node runs another engine`,
  );
}

/**
 * Throws if a demotion would leave no manager or no quorum. `working` has the managers that have just passed a health
 * check, which is newer than their stored reachability.
 */
export function checkDemotable(node: Node, view: Reader, working?: ReadonlySet<string>): void {
  const managers = view.all("node").filter((other) => other.spec?.desiredRole === NodeRole.MANAGER);
  if (managers.length === 1) {
    throw rpcError("FailedPrecondition", "attempting to demote the last manager of the swarm");
  }
  const rest = managers.filter(({ id, managerStatus }) => id !== node.id && managerStatus);
  const active = rest.filter(
    ({ id, managerStatus }) =>
      working?.has(id) ?? managerStatus?.reachability === RaftMemberStatus_Reachability.REACHABLE,
  );
  if (node.managerStatus && active.length < Math.floor(rest.length / 2) + 1) {
    throw rpcError("FailedPrecondition", "can't remove member from the raft: this would result in a loss of quorum");
  }
}

/** For `--force-new-cluster`: demotes all other managers and marks them as down. */

import { create } from "@bufbuild/protobuf";
import { NodeRole, NodeStatus_State, NodeStatusSchema } from "#proto/docker/swarmkit/types_pb.js";
import type { ObjectStore } from "../../../store/store.ts";
import { doubtCopies } from "../../deciding/volumes/copies/follow.ts";
import { doubtMoves } from "../../deciding/records/move.ts";

export async function forgetOtherManagers(store: ObjectStore, self: string, wall: number): Promise<void> {
  await store.update((tx) => {
    doubtMoves(tx);
    doubtCopies(tx, wall);
    for (const node of tx.all("node")) {
      if (node.id === self || (node.role !== NodeRole.MANAGER && !node.managerStatus)) continue;
      const next = { ...node, role: NodeRole.WORKER, wasManager: true };
      delete next.managerStatus;
      if (node.spec) next.spec = { ...node.spec, desiredRole: NodeRole.WORKER };
      const addr = node.status?.addr ?? "";
      next.status = create(NodeStatusSchema, { state: NodeStatus_State.DOWN, message: "lost its swarm", addr });
      tx.update("node", next);
    }
  });
}

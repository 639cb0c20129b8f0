/** A new leader knows nothing of a node until the node opens a session with it. */
import { NodeStatus_State } from "#proto/docker/swarmkit/types_pb.js";
import type { ObjectStore } from "../../../store/store.ts";

/** The status of a node that was ready under the previous leader. */
export const awaitingSession = {
  state: NodeStatus_State.UNKNOWN,
  message: 'Node moved to "unknown" state due to leadership change in cluster',
};

/** Marks the nodes that were ready under the previous leader. */
export async function awaitSessions(store: ObjectStore): Promise<void> {
  const ready = store.view.all("node").filter(({ status }) => status?.state === NodeStatus_State.READY);
  await store.batch(ready, (tx, { id }) => {
    const node = tx.get("node", id);
    if (node?.status) tx.update("node", { ...node, status: { ...node.status, ...awaitingSession } });
  });
}

/** Waits for a manager's demotion. The leader completes it in the background, by removing the node's etcd member. */
import { NodeRole } from "#proto/docker/swarmkit/types_pb.js";
import { type Clock, timeLimit } from "../../../../base/time/clock.ts";
import type { ObjectStore } from "../../../store/store.ts";

/**
 * Long enough for a leadership transfer, and for the 5 s after a member connects, in which etcd may refuse a removal.
 */
const DEMOTION_TIMEOUT_MS = 15_000;

/** Resolves when the node has no manager status, or when the signal is aborted. */
export function untilNotManager(store: ObjectStore, nodeId: string, signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    const check = () => {
      if (store.view.get("node", nodeId)?.managerStatus && !signal.aborted) return;
      off();
      signal.removeEventListener("abort", check);
      resolve();
    };
    const off = store.onCommit(check);
    signal.addEventListener("abort", check);
    check();
  });
}

/** Waits for a demotion that is in progress, until a timeout. Returns immediately if there is none. */
export async function awaitDemotion(store: ObjectStore, nodeId: string, clock: Clock): Promise<void> {
  if (store.view.get("node", nodeId)?.spec?.desiredRole !== NodeRole.WORKER) return;
  using limit = timeLimit(clock, DEMOTION_TIMEOUT_MS);
  await untilNotManager(store, nodeId, limit.signal);
}

/** The scheduler avoids a node on which a service keeps failing. */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { hasFailed, type Observer, reasonOf } from "./observer.ts";

const MAX_FAILURES = 5;

/** Returns whether the service of `task` may have failed too often on a node. */
export function watchPenalties(swarm: Observer): (task: Task, nodeId: string) => boolean {
  const fetches: { nodeId: string; task: Task }[] = [];
  swarm.cluster.imageRequests.on((request) => fetches.push(request));
  return ({ serviceId }, nodeId) => {
    const failed = swarm.historyOf(serviceId).filter(hasFailed);
    // A failed fetch counts too, and only a slot's first one leaves a task.
    const lacksImage = failed.some((task) => reasonOf(task).includes("No such image"));
    const requests = lacksImage ? fetches.filter(({ task }) => task.serviceId === serviceId) : [];
    return [...failed, ...requests].filter((failure) => failure.nodeId === nodeId).length >= MAX_FAILURES;
  };
}

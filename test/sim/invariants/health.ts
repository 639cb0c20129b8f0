/** A task counts only once it was healthy. */
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { type Invariant, stateOf, taskName } from "./observer.ts";

export const runningMeansHealthy: Invariant = (swarm, fail) =>
  swarm.onTask((task, old) => {
    if (stateOf(task) !== TaskState.RUNNING || stateOf(old) === TaskState.RUNNING) return;
    if (swarm.containers.get(task.id)?.servingAt === undefined)
      fail(`${taskName(task)} is Running but was never healthy`);
  });

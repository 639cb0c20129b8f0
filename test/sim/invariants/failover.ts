/** A node that is silent for less than Docker's timeout loses a task only to a replacement that is ready to take over. */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { isEvicted, isStopRequested, isOnDrainedNode, isRebalanced, isUpdated, wasWorking } from "./causes.ts";
import {
  type Invariant,
  isDown,
  isLive,
  isSameVersion,
  isUp,
  isWanted,
  neverOverdue,
  type Observer,
  stateOf,
  taskName,
} from "./observer.ts";
import { differsFromSpec, isStateful, lacksAddresses, RETURN_MS, runsAtItsData } from "./specs.ts";

const hasOtherCause = (swarm: Observer, task: Task): boolean =>
  isRebalanced(task) ||
  lacksAddresses(task) ||
  [isEvicted, isStopRequested, isOnDrainedNode, isUpdated].some((applies) => applies(swarm, task));

export const silentNodesKeepTheirTasks: Invariant = (swarm, fail) =>
  swarm.onTask((task, old) => {
    if (!old || !isUp(old) || task.desiredState !== TaskState.SHUTDOWN || !wasWorking(swarm, task)) return;
    const node = swarm.view.get("node", task.nodeId);
    if (!node || !isDown(node) || hasOtherCause(swarm, task)) return;
    const { heartbeats, nodeId } = swarm.cluster.host(task.nodeId);
    const lastHeartbeatAt = heartbeats.at(-1) ?? 0;
    const isStillSilent = nodeId === node.id && lastHeartbeatAt < swarm.nodes.lastBecame(node.id, isDown);
    if (!isStillSilent || !swarm.isPrompt(lastHeartbeatAt) || !swarm.isWithin(RETURN_MS, lastHeartbeatAt)) return;
    const endsRun = (service: Service) =>
      !isSameVersion(task, service) || swarm.intentOf(service).definition.label?.startsWith("skein.failover.delay");
    if (task.jobIteration && swarm.recentServices(task.serviceId).some(endsRun)) return;
    const { before, after } = swarm.neighboursOf(task);
    const needed = isStateful(task) ? TaskState.READY : TaskState.RUNNING;
    if (!before.some(isWanted) && !after.some((one) => stateOf(one) >= needed))
      fail(`${taskName(task)} is stopped although its node may still return`);
  });

/** However long a node is down, its pinned task is not stopped for a replacement that could only wait for that node. */
export const pinnedTasksAwaitTheirNode: Invariant = (swarm, fail) =>
  swarm.onTask((task, old) => {
    if (!old || !isUp(old) || task.desiredState !== TaskState.SHUTDOWN || task.jobIteration) return;
    const wasDown = swarm.recentNodes(task.nodeId).some((node) => node && isDown(node));
    if (!wasDown || !runsAtItsData(swarm, task) || hasOtherCause(swarm, task)) return;
    if (!swarm.recentServices(task.serviceId).some((service) => differsFromSpec(task, service)))
      fail(`${taskName(task)} is stopped although its slot only waits for ${task.nodeId}`);
  });

export const aReturnCancelsTheFailover = neverOverdue((swarm, task) => {
  if (!isUp(task) || task.jobIteration || !swarm.isAvailable(task.nodeId, 0)) return false;
  // The node must first have reconnected, and reported whether a pinned task has survived.
  if (runsAtItsData(swarm, task) && !(swarm.isCalm() && swarm.isAvailable(task.nodeId))) return false;
  const successor = swarm.neighboursOf(task).after.find((one) => isLive(one) && swarm.view.get("task", one.id));
  if (!successor || !isSameVersion(task, successor) || hasOtherCause(swarm, task)) return false;
  return `${taskName(successor)} is kept beside ${taskName(task)}`;
});

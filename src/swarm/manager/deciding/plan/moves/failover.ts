/**
 * Decides when the tasks of a node that is down are replaced. The dispatcher marks a node as down within seconds.
 * Replacing a task that early is worthwhile only if it has no data and can run on another node. A node that returns in
 * time keeps its tasks. This module is pure.
 */
import type { Node, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { memoize } from "../../../../../base/collections/memo.ts";
import { labelValue } from "../../../../../base/labels/values.ts";
import { isStateful } from "../../../../volumes/storage.ts";
import { durationMs, RESTART_DELAY_MS, timestampMs } from "../../../common/defaults.ts";
import { constraintsOf, meets } from "../../records/constraints.ts";
import { isDrained, isGlobal, isInvalid, isLost, isOnNode, stateOf } from "../../../common/tasks.ts";
import { hasPassed, hasWorkedFor, type OrchestratorInputs } from "../inputs.ts";
import { neverRestarts } from "../../records/restarts.ts";

/** Docker marks a node as down after three heartbeat periods of 5 s. */
const DOCKER_DOWN_MS = 15_000;

const hasOtherNode = memoize(({ service, view }: OrchestratorInputs): boolean => {
  const constraints = constraintsOf(service.spec?.task) ?? [];
  return !isGlobal(service) && view.all("node").some((node) => !isInvalid(node) && meets(node, constraints));
});

export const labelledFailoverDelayMs = ({ service }: OrchestratorInputs): number | undefined =>
  labelValue(service.spec?.annotations?.labels, "skein.failover.delay");

function failoverDelayMs(task: Task, world: OrchestratorInputs): number {
  const labelled = labelledFailoverDelayMs(world);
  const restartDelay = task.spec?.restart?.delay;
  if (labelled !== undefined) return labelled + durationMs(restartDelay, 0);
  const isFast = !isStateful(task) && !neverRestarts(task) && hasOtherNode(world);
  return isFast ? durationMs(restartDelay, 0) : DOCKER_DOWN_MS + durationMs(restartDelay, RESTART_DELAY_MS);
}

/** When the node went down. A new leader uses the node's last change, which is no earlier, so no wait is cut short. */
const downSince = (node: Node, world: OrchestratorInputs): number =>
  world.since(`${node.id} down`, timestampMs(node.meta?.updatedAt));

/** `world.since` forgets a time that one plan does not ask for. A later change of the node would then restart the delay. */
export function rememberLostNodes(world: OrchestratorInputs): void {
  for (const task of world.view.tasksOfService(world.service.id)) {
    const node = isOnNode(task) && world.node(task.nodeId);
    if (node && isLost(node)) downSince(node, world);
  }
}

/** A task is assumed to run until it reports otherwise, or its node has been down for the failover delay. */
export function mayStillRun(task: Task, world: OrchestratorInputs): boolean {
  const node = world.node(task.nodeId);
  if (!node || !isOnNode(task)) return false;
  if (!isLost(node)) return true;
  return !hasPassed(downSince(node, world) + failoverDelayMs(task, world), world);
}

/** Whether the task's node is down, and the task could continue if it returned. */
const couldContinue = (task: Task, node: Node | undefined): node is Node =>
  node !== undefined && isLost(node) && !isDrained(node) && isOnNode(task) && task.desiredState >= TaskState.RUNNING;

/** Whether a task gets no replacement yet, although its node is down. */
export const awaitsNode = (task: Task, world: OrchestratorInputs): boolean =>
  couldContinue(task, world.node(task.nodeId)) && mayStillRun(task, world);

/**
 * Whether the task's node is down, but Docker would not have given it up yet. The task is then kept until a successor
 * takes over.
 */
export function isInReturnWindow(task: Task, world: OrchestratorInputs): boolean {
  const node = world.node(task.nodeId);
  return couldContinue(task, node) && !hasPassed(downSince(node, world) + node.returnWindowMs, world);
}

/** Whether the task was last known to run, and its slot can run on no other node. */
const runsAtItsData = (task: Task, world: OrchestratorInputs): boolean =>
  stateOf(task) === TaskState.RUNNING && !neverRestarts(task) && world.volumes.isBoundToNode(task);

/** Whether a replacement could only wait for the task's node, on which the task may still be serving. */
export const awaitsItsData = (task: Task, world: OrchestratorInputs): boolean =>
  couldContinue(task, world.node(task.nodeId)) && runsAtItsData(task, world);

/**
 * Whether a task that is kept although its node went down needs a successor. A pinned one keeps it until the node has
 * reported, so that a task that did not survive is replaced at once, without the restart policy.
 */
export function isFailingOver(task: Task, hasSuccessor: boolean, world: OrchestratorInputs): boolean {
  if (hasSuccessor && runsAtItsData(task, world) && !hasWorkedFor(task, 0, world)) return true;
  const isKept = couldContinue(task, world.node(task.nodeId)) && !awaitsNode(task, world);
  return isKept && !isGlobal(world.service) && !neverRestarts(task);
}

/**
 * How long the tasks of a lost node are left alone. Pure. The dispatcher marks a node as down within seconds; replacing a task
 * that early pays only if it has no data and can run on another node. A node that returns in time keeps its tasks.
 */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { RestartPolicy_RestartCondition, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { memoize } from "../../../base/collections/memo.ts";
import { labelValue } from "../../../base/labels/values.ts";
import { isStateful } from "../../volumes/storage.ts";
import { durationMs, RESTART_DELAY_MS, timestampMs } from "../defaults.ts";
import { constraintsOf, meets } from "../scheduler/constraints.ts";
import { isDrained, isGlobal, isInvalid, isLost, isOnNode } from "../tasks.ts";
import { hasPassed, type OrchestratorInputs } from "./inputs.ts";

/** Docker marks a node as down after three heartbeat periods of 5 s. */
const DOCKER_DOWN_MS = 15_000;

const hasOtherNode = memoize(({ service, view }: OrchestratorInputs): boolean => {
  const constraints = constraintsOf(service.spec?.task) ?? [];
  return !isGlobal(service) && view.all("node").some((node) => !isInvalid(node) && meets(node, constraints));
});

export const neverRestarts = ({ spec }: Task): boolean =>
  spec?.restart?.condition === RestartPolicy_RestartCondition.NONE;

export const labelledFailoverDelayMs = ({ service }: OrchestratorInputs): number | undefined =>
  labelValue(service.spec?.annotations?.labels, "skein.failover.delay");

function failoverDelayMs(task: Task, world: OrchestratorInputs): number {
  const labelled = labelledFailoverDelayMs(world);
  const restartDelay = task.spec?.restart?.delay;
  if (labelled !== undefined) return labelled + durationMs(restartDelay, 0);
  const isFast = !isStateful(task) && !neverRestarts(task) && hasOtherNode(world);
  return isFast ? durationMs(restartDelay, 0) : DOCKER_DOWN_MS + durationMs(restartDelay, RESTART_DELAY_MS);
}

/** A task is assumed to run until it reports otherwise, or its node has been down for the failover delay. */
export function mayStillRun(task: Task, world: OrchestratorInputs): boolean {
  const node = world.node(task.nodeId);
  if (!node || !isOnNode(task)) return false;
  if (!isLost(node)) return true;
  // A new leader sees only the node's last change, which is its loss or later: it never waits too briefly.
  const downSince = world.since(`${node.id} down`, timestampMs(node.meta?.updatedAt));
  return !hasPassed(downSince + failoverDelayMs(task, world), world);
}

/** Whether a task is kept although its node is down. */
export function awaitsNode(task: Task, world: OrchestratorInputs): boolean {
  const node = world.node(task.nodeId);
  if (!isLost(node) || isDrained(node) || task.desiredState < TaskState.RUNNING) return false;
  return mayStillRun(task, world);
}

/**
 * How long the tasks of a lost node are left alone. Pure. The dispatcher marks a node as down within seconds; replacing a task
 * that early pays only if it has no data and can run on another node. A node that returns in time keeps its tasks.
 */
import type { Node, Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { RestartPolicy_RestartCondition, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { memoizeLast } from "../../../base/collections/memo.ts";
import { isStateful } from "../../storage.ts";
import { durationMs, RESTART_DELAY_MS, timestampMs } from "../defaults.ts";
import { constraintsOf, meets } from "../scheduler/constraints.ts";
import { isDrained, isGlobal, isInvalid, isLost, isOnNode } from "../tasks.ts";
import type { Actions } from "./actions.ts";
import { labelValue } from "../../../base/labels/values.ts";

/** The part of `OrchestratorInputs` that is used here. */
interface Nodes {
  readonly node: (id: string) => Node | undefined;
  readonly nodes: () => Node[];
  readonly now: number;
  readonly since: (what: string, stamp: number) => number;
}

/** Docker marks a node as down after three heartbeat periods of 5 s. */
const DOCKER_DOWN_MS = 15_000;

const hasOtherNode = memoizeLast((world: Nodes, service: Service): boolean => {
  const constraints = constraintsOf(service.spec?.task) ?? [];
  return !isGlobal(service) && world.nodes().some((node) => !isInvalid(node) && meets(node, constraints));
});

export const neverRestarts = ({ spec }: Task): boolean =>
  spec?.restart?.condition === RestartPolicy_RestartCondition.NONE;

function failoverDelayMs(service: Service, task: Task, world: Nodes): number {
  const labelled = labelValue(service.spec?.annotations?.labels, "skein.failover.delay");
  const restartDelay = task.spec?.restart?.delay;
  if (labelled !== undefined) return labelled + durationMs(restartDelay, 0);
  const isFast = !isStateful(task) && !neverRestarts(task) && hasOtherNode(world, service);
  return isFast ? durationMs(restartDelay, 0) : DOCKER_DOWN_MS + durationMs(restartDelay, RESTART_DELAY_MS);
}

/** Until when a task is assumed to run unless it reports otherwise, in monotonic milliseconds. */
export function assumedRunningUntil(service: Service, task: Task, world: Nodes): number {
  const node = world.node(task.nodeId);
  if (!node || !isOnNode(task)) return Number.NEGATIVE_INFINITY;
  if (!isLost(node)) return Number.POSITIVE_INFINITY;
  // A new leader sees only the node's last change, which is its loss or later: it never waits too briefly.
  return world.since(`${node.id} down`, timestampMs(node.meta?.updatedAt)) + failoverDelayMs(service, task, world);
}

/** Whether a task is kept although its node is down. The service is planned again when that ends. */
export function awaitsNode(service: Service, task: Task, world: Nodes, actions: Actions): boolean {
  const node = world.node(task.nodeId);
  if (!node || !isLost(node) || isDrained(node) || task.desiredState < TaskState.RUNNING) return false;
  const until = assumedRunningUntil(service, task, world);
  if (until > world.now) actions.wake(until);
  return until > world.now;
}

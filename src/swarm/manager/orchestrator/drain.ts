/** Which tasks keep running on a drained node while `moves.ts` moves them. Pure. */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability } from "#proto/docker/swarmkit/specs_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { memoizeLast } from "../../../base/collections/memo.ts";
import { drainDeadlineMs } from "../../labels.ts";
import { timestampMs } from "../defaults.ts";
import { constraintsOf, meets } from "../scheduler/constraints.ts";
import { boundBy, serviceName, stays } from "../scheduler/pins.ts";
import { isDrained, isGlobal, isLost, isOnNode, stateOf } from "../tasks.ts";
import type { Actions } from "./actions.ts";
import { neverRestarts } from "./failover.ts";
import type { OrchestratorInputs } from "./inputs.ts";

const hasActiveNode = memoizeLast((world: OrchestratorInputs, service: Service): boolean => {
  const constraints = constraintsOf(service.spec?.task) ?? [];
  return world
    .nodes()
    .some(
      (node) => !isLost(node) && node.spec?.availability === NodeSpec_Availability.ACTIVE && meets(node, constraints),
    );
});

/** A task that could not run anywhere else gains nothing from waiting. */
function canMove(service: Service, task: Task, world: OrchestratorInputs): boolean {
  const isPinned = stays(service) && boundBy(world.cluster?.volumePins ?? [], serviceName(service), task).length > 0;
  return !isPinned && !neverRestarts(task) && hasActiveNode(world, service);
}

const isReplica = (task: Task): boolean => task.slot > 0n && !task.jobIteration && isOnNode(task);

/**
 * Whether a task is kept although its node is drained. Global services stop last, because the node's replicas may use
 * them: a proxy, a log collector. The service is planned again at the deadline.
 */
export function outlastsDrain(service: Service, task: Task, world: OrchestratorInputs, actions: Actions): boolean {
  const node = world.node(task.nodeId);
  if (!node?.drainedAt || !isDrained(node) || isLost(node) || stateOf(task) !== TaskState.RUNNING) return false;
  const drainedAt = timestampMs(node.drainedAt);
  const deadline =
    world.since(`${node.id} drained ${drainedAt}`, drainedAt) + drainDeadlineMs(node.spec?.annotations?.labels);
  if (deadline <= world.now) return false;
  const isKept = isGlobal(service) ? world.tasksOfNode(node.id).some(isReplica) : canMove(service, task, world);
  if (isKept) actions.wake(deadline);
  return isKept;
}

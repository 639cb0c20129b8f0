/**
 * Plans one service's tasks. Pure: (service, its tasks, nodes, time) -> actions.
 *
 * - A task that exited, whose node stays down (`failover.ts`) or whose drain is overdue (`drain.ts`) is shut down and
 *   replaced according to the restart policy.
 * - A replicated service has one filled slot per replica; a global service has one task per eligible node.
 * - A replacement waits in READY until its predecessor has stopped and the restart delay has passed.
 */
import type { Node, Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability, NodeSpec_Membership } from "#proto/docker/swarmkit/specs_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { isStateful } from "../../storage.ts";
import { taskContainerName } from "../../templates.ts";
import { timestampMs } from "../defaults.ts";
import { type Constraint, constraintsOf, meets } from "../scheduler/constraints.ts";
import {
  isDesiredRunning,
  isDrained,
  isGlobal,
  isInvalid,
  isLost,
  isOnNode,
  isOver,
  isToMove,
  slotOf,
  stateOf,
} from "../tasks.ts";
import type { Actions } from "./actions.ts";
import { outlastsDrain } from "./drain.ts";
import { assumedRunningUntil, awaitsNode, neverRestarts } from "./failover.ts";
import type { OrchestratorInputs } from "./inputs.ts";
import { restartDelayMs, shouldRestart } from "./restarts.ts";
import { byAge, createdAt, holdsReplacement, isDirty, newTask } from "./task.ts";
import { labelValue } from "../../../base/labels/values.ts";

/** A task that has waited this long for its predecessor reports the reason. The default grace period is shorter. */
const EXPLAIN_WAIT_MS = 15_000;
/** Docker starts a replacement after this long even if its predecessor is still stopping. */
const MAX_STOP_WAIT_MS = 60_000;

/** When the managers recorded a task's current state, in monotonic milliseconds. */
export const stateSince = (task: Task, world: OrchestratorInputs): number =>
  world.since(`${task.id} ${stateOf(task)}`, timestampMs(task.status?.appliedAt ?? task.meta?.updatedAt));

/** Groups a service's tasks by slot (by node in global mode), oldest first. */
export function slotsOf(tasks: readonly Task[]): Map<string, Task[]> {
  const slots = Map.groupBy(tasks, slotOf);
  for (const slot of slots.values()) if (slot.length > 1) slot.sort(byAge);
  return slots;
}

/** Whether a task is left alone for now although its node is down or drained. */
const isKept = (service: Service, task: Task, world: OrchestratorInputs, actions: Actions): boolean =>
  awaitsNode(service, task, world, actions) || outlastsDrain(task, world, actions);

/**
 * Whether another of the slot's `desired` tasks makes a replacement redundant: a successor from a move or a start-first
 * update, or the predecessor that a rollback returns to. The two would share the slot's data without being an update.
 */
function hasSubstitute(service: Service, task: Task, desired: readonly Task[], world: OrchestratorInputs): boolean {
  const remains = (other: Task) => {
    const node = world.node(other.nodeId);
    const isLeaving = isOver(other) || isToMove(other) || (other.nodeId !== "" && isInvalid(node));
    return other !== task && !isLeaving && !isDirty(service, other, node);
  };
  return desired.at(-1) !== task || desired.some(remains);
}

/** Replaces tasks that exited or whose node is gone. Returns the resulting tasks, including the new ones. */
export function planRestarts(
  service: Service,
  tasks: readonly Task[],
  world: OrchestratorInputs,
  actions: Actions,
): Task[] {
  const after: Task[] = [];
  let desired: Map<string, Task[]> | undefined;
  for (const task of tasks) {
    const node = task.nodeId ? world.node(task.nodeId) : undefined;
    const misplaced = task.nodeId !== "" && isInvalid(node);
    // A task that failed while waiting in READY keeps waiting, so that its replacement starts no sooner (`planStarts`).
    const waits = task.desiredState === TaskState.READY && !misplaced;
    if (!isDesiredRunning(task) || waits || !(isOver(task) || misplaced) || isKept(service, task, world, actions)) {
      after.push(task);
      continue;
    }
    actions.setDesired(task, TaskState.SHUTDOWN);
    after.push({ ...task, desiredState: TaskState.SHUTDOWN });
    // In global mode a node that is gone or drained gets no replacement.
    if (isGlobal(service) && misplaced) continue;
    desired ??= slotsOf(tasks.filter(isDesiredRunning));
    if (hasSubstitute(service, task, desired.get(slotOf(task)) ?? [], world)) continue;
    if (misplaced && neverRestarts(task) && task.desiredState >= TaskState.RUNNING) continue;
    if (isOver(task) && !misplaced) {
      if (!shouldRestart(service, task, world.history, world.now)) continue;
      world.history.record(service, task, world.now);
    }
    const nodeId = isGlobal(service) ? task.nodeId : "";
    after.push(
      actions.create(newTask({ service, slot: task.slot, nodeId, desiredState: TaskState.READY }, [task], world)),
    );
  }
  return after;
}

/** A slot is filled if it has a task that should run, or one that exited and must not be restarted. */
export function isFilled(service: Service, slot: readonly Task[], world: OrchestratorInputs): boolean {
  const newest = slot.at(-1);
  if (slot.some(isDesiredRunning)) return true;
  if (!newest) return false;
  // Shut down with its node, under the restart condition "none". A global service starts again on a node that returns.
  if (neverRestarts(newest) && newest.desiredState === TaskState.SHUTDOWN && !isGlobal(service)) return true;
  return isPermanentlyStopped(service, newest, world);
}

/** Whether the task exited by itself and must not be restarted. */
export function isPermanentlyStopped(service: Service, task: Task, world: OrchestratorInputs): boolean {
  return (
    isOver(task) &&
    task.desiredState < TaskState.REMOVE &&
    stateOf(task) !== TaskState.ORPHANED &&
    stateOf(task) !== TaskState.SHUTDOWN &&
    !shouldRestart(service, task, world.history, stateSince(task, world))
  );
}

/** Scales a replicated service. */
export function planReplicas(
  service: Service,
  tasks: readonly Task[],
  world: OrchestratorInputs,
  actions: Actions,
): void {
  const mode = service.spec?.mode;
  if (mode?.case !== "replicated") return;
  const replicas = Number(mode.value.replicas);
  const slots = slotsOf(tasks);
  const filled = [...slots].filter(([, slot]) => isFilled(service, slot, world));
  if (filled.length < replicas) {
    const used = new Set(filled.map(([key]) => key));
    for (let slot = 1, missing = replicas - filled.length; missing > 0; slot++) {
      if (used.has(String(slot))) continue;
      missing--;
      const before = slots.get(String(slot)) ?? [];
      // Scaled down and up again: the earlier task may still write a volume that other nodes mount too.
      const desiredState = before.some((task) => isOnNode(task) && isStateful(task))
        ? TaskState.READY
        : TaskState.RUNNING;
      actions.create(newTask({ service, slot: BigInt(slot), nodeId: "", desiredState }, before, world));
    }
  }
  if (filled.length > replicas) {
    // Volumes are pinned by slot number, and a redeployed service counts from 1.
    const removed =
      labelValue(service.spec?.annotations?.labels, "skein.placement.stay") === "true"
        ? filled
            .toSorted(([a], [b]) => Number(a) - Number(b))
            .slice(replicas)
            .map(([, slot]) => slot)
        : surplus(filled, replicas, world);
    for (const slot of removed) for (const task of slot) actions.setDesired(task, TaskState.REMOVE);
  }
}

/**
 * Chooses the slots to remove: those that are not running first, then those on the fullest nodes, then the highest
 * numbers.
 */
function surplus(filled: [string, Task[]][], keep: number, world: OrchestratorInputs): Task[][] {
  const perNode = new Map<string, number>();
  const runner = (slot: Task[]) =>
    slot.find(
      (task) => isDesiredRunning(task) && stateOf(task) === TaskState.RUNNING && !isLost(world.node(task.nodeId)),
    );
  // The number of tasks that this one would share its node with if all lower slots were kept.
  const ranked = filled
    .map(([key, slot]) => ({ key: Number(key), slot, runner: runner(slot) }))
    .sort((a, b) => Number(b.runner !== undefined) - Number(a.runner !== undefined) || a.key - b.key)
    .map((entry) => {
      const nodeId = entry.runner?.nodeId ?? "";
      const rank = perNode.get(nodeId) ?? 0;
      perNode.set(nodeId, rank + 1);
      return { ...entry, rank };
    })
    .sort(
      (a, b) => Number(b.runner !== undefined) - Number(a.runner !== undefined) || a.rank - b.rank || a.key - b.key,
    );
  return ranked.slice(keep).map(({ slot }) => slot);
}

/** Whether a global service should have a task on this node. */
export function isEligible(node: Node, constraints: readonly Constraint[]): boolean {
  return !isInvalid(node) && node.spec?.membership === NodeSpec_Membership.ACCEPTED && meets(node, constraints);
}

/** Plans one task of a global service on each eligible node. */
export function planGlobal(
  service: Service,
  tasks: readonly Task[],
  world: OrchestratorInputs,
  actions: Actions,
): void {
  if (service.spec?.mode.case !== "global") return;
  const constraints = constraintsOf(service.spec.task);
  const byNode = Map.groupBy([...tasks].sort(byAge), (task) => task.nodeId);
  const eligible = new Set<string>();
  for (const node of constraints ? world.nodes() : []) {
    if (!isEligible(node, constraints ?? [])) continue;
    eligible.add(node.id);
    if (node.spec?.availability === NodeSpec_Availability.PAUSE) continue;
    if (isFilled(service, byNode.get(node.id) ?? [], world)) continue;
    const place = { service, slot: 0n, nodeId: node.id, desiredState: TaskState.RUNNING };
    actions.create(newTask(place, byNode.get(node.id) ?? [], world));
  }
  for (const [nodeId, list] of byNode) {
    if (eligible.has(nodeId)) continue;
    for (const task of list) {
      if (isDesiredRunning(task) && !isKept(service, task, world, actions))
        actions.setDesired(task, TaskState.SHUTDOWN);
    }
  }
}

/**
 * Plans restarts and scaling. Returns the tasks for the updater: with their new desired states, and without the newly
 * created ones.
 */
export function planTasks(
  service: Service,
  tasks: readonly Task[],
  world: OrchestratorInputs,
  actions: Actions,
): Task[] {
  const after = planRestarts(service, tasks, world, actions);
  planReplicas(service, after, world, actions);
  planGlobal(service, after, world, actions);
  const created = new Set(actions.created);
  return after
    .filter((task) => !created.has(task))
    .map((task) => {
      const desiredState = actions.desiredOf(task);
      // Reuse unchanged objects, because `isDirty` caches by object identity.
      return desiredState === task.desiredState ? task : { ...task, desiredState };
    });
}

/** Moves tasks from READY to RUNNING once their predecessors have stopped and the restart delay has passed. */
export function planStarts(
  service: Service,
  tasks: readonly Task[],
  world: OrchestratorInputs,
  actions: Actions,
): void {
  const waiting = tasks.filter((task) => actions.desiredOf(task) === TaskState.READY);
  if (waiting.length === 0) return;
  const slots = slotsOf(tasks);
  for (const task of waiting) {
    const before = (slots.get(slotOf(task)) ?? []).filter((other) => other.id !== task.id && byAge(other, task) < 0);
    const holder = before.find((other) => holdsReplacement(service, other));
    if (holder && !isOver(task)) {
      actions.explain(task, waitingToStop(holder));
      continue;
    }
    // Do not wait for a predecessor that keeps serving (start-first).
    const leaving = before.filter((other) => actions.desiredOf(other) > TaskState.COMPLETE);
    const since = world.since(task.id, createdAt(task));
    const stopping = leaving.find((other) => awaitedUntil(service, other, world) > world.now);
    const at = stopping ? awaitedUntil(service, stopping, world) : since + delayAfter(service, task, leaving, world);
    if (at <= world.now) actions.setDesired(task, TaskState.RUNNING);
    else actions.wake(at);
    if (!stopping) continue;
    if (task.waitReason || world.now >= since + EXPLAIN_WAIT_MS) actions.explain(task, waitingToStop(stopping));
    else actions.wake(since + EXPLAIN_WAIT_MS);
  }
}

const waitingToStop = (task: Task): string => `waiting for task ${taskContainerName(task)} to stop`;

/** Until when a task that is shut down delays its replacement. Only its data justifies a longer wait than Docker's. */
function awaitedUntil(service: Service, task: Task, world: OrchestratorInputs): number {
  const until = assumedRunningUntil(service, task, world);
  if (until <= world.now || isStateful(task)) return until;
  const node = world.node(task.nodeId);
  if (isLost(node)) {
    const isRequested = labelValue(service.spec?.annotations?.labels, "skein.failover.delay") !== undefined;
    return isDrained(node) && !isRequested ? world.now : until;
  }
  const shutDownAt = isDesiredRunning(task) ? world.wall : timestampMs(task.meta?.updatedAt);
  return world.since(`${task.id} stopping`, shutDownAt) + MAX_STOP_WAIT_MS;
}

/** The restart delay for a waiting task, if its predecessor in the slot exited by itself. */
function delayAfter(service: Service, task: Task, before: readonly Task[], world: OrchestratorInputs): number {
  const last = before.at(-1);
  const endedByItself =
    last !== undefined &&
    // The first replacement of a move restarts nothing, whatever failed in its slot before.
    task.origin?.failure !== "" &&
    [TaskState.COMPLETE, TaskState.FAILED, TaskState.REJECTED].includes(stateOf(last)) &&
    (last.specVersion?.index === task.specVersion?.index || !isDirty(service, last, world.node(last.nodeId))) &&
    !isInvalid(world.node(last.nodeId));
  return endedByItself ? restartDelayMs(service) : 0;
}

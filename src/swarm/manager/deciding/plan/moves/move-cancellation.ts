/**
 * Decides when a task's move for a drain or a rebalance is cancelled, so that the task stays on its node. Unlike a
 * failed update, a failed move never pauses or rolls back the service. This module is pure.
 */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { maxOf } from "../../../../../base/collections/list.ts";
import { memoize } from "../../../../../base/collections/memo.ts";
import { durationMs, timestampMs } from "../../../common/defaults.ts";
import { exitReason, hasBegunMove, isDrained, isOnNode, isRefused, isToMove } from "../../../common/tasks.ts";
import { isRefusalFinal, RECHECK_MS } from "./drain.ts";
import { hasPassed, type OrchestratorInputs, tasksOfSlots } from "../inputs.ts";
import type { SlotUpdate } from "../slots/slot.ts";
import { movesStartFirst } from "../../records/slot.ts";

/** A service's rebalance is cancelled if no move begins for this long, on top of the update delay. */
const STALL_MS = 600_000;

/** Why the move that `current` records is cancelled, if it has one. */
export function reasonToCancelMove(
  current: Task,
  successor: Task | undefined,
  update: SlotUpdate,
  world: OrchestratorInputs,
): string | undefined {
  const { move } = current;
  if (!move || !isToMove(current)) return undefined;
  if (update === "due") {
    // A start-first successor may already be starting, and the update takes it over.
    const isSuccessorIdle = hasBegunMove(current) && !movesStartFirst(world.service, current);
    // An update whose tasks keep failing would otherwise keep the rebalance waiting forever.
    const isStalledRebalance = move.to !== "" && !isDrained(world.node(current.nodeId)) && hasStalled(world);
    return isSuccessorIdle || isStalledRebalance ? "its service is being updated" : undefined;
  }
  if (isDrained(world.node(current.nodeId))) return undefined;
  if (!move.to) return "its node is no longer drained";

  const failure = rebalanceFailures(world).get(timestampMs(move.requestedAt));
  if (failure) return `a replacement failed: ${failure}`;
  if (hasStalled(world)) return "no replacement started within ten minutes";
  if (!successor || !hasBegunMove(current)) return undefined;
  if (successor.nodeId === current.nodeId) return "the chosen node can no longer take it";
  if (!isRefused(successor)) return undefined;
  world.wake(world.now + RECHECK_MS);
  const mayFitLater = world.view.tasksOfNode(move.to).some((task) => isOnNode(task) && isToMove(task));
  return !mayFitLater && isRefusalFinal(successor.id, world) ? successor.status?.err : undefined;
}

/** A service's rebalance ends at its first failure. Returns the failures by the time of the request. */
const rebalanceFailures = memoize((world: OrchestratorInputs): Map<number, string> => {
  const failures = new Map<number, string>();
  for (const task of [...tasksOfSlots(world).values()].flat()) {
    if (!task.origin?.requestedAt) continue;
    const failure = exitReason(task) || task.origin.failure;
    if (failure) failures.set(timestampMs(task.origin.requestedAt), failure);
  }
  return failures;
});

const hasStalled = memoize((world: OrchestratorInputs): boolean => {
  const { service } = world;
  const stamps = [...tasksOfSlots(world).values()]
    .flat()
    .flatMap(({ move, origin }) => [move?.to ? move : [], origin?.requestedAt ? origin : []].flat())
    .map(({ begunAt, requestedAt }) => timestampMs(begunAt ?? requestedAt));
  const latest = maxOf(stamps, 0);
  const delayMs = durationMs(service.spec?.update?.delay, 0);
  return hasPassed(world.since(`rebalance ${latest}`, latest) + delayMs + STALL_MS, world);
});

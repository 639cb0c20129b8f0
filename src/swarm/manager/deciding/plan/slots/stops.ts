/**
 * Decides that a task stops. This module is pure. No other module makes a `TaskStop`, or writes a desired state that
 * ends a task.
 *
 * A task stops for a reason of its own (`ownStop`), because its slot has no place for it (`surplusStop`), in its
 * slot's turn (`turnStops`, `handoverStop`), on request (`requestedStop`), or with its slot (`removalStops`).
 */
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { JobRun_State, type Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import type { Transaction } from "../../../../store/transaction.ts";
import { accessOf, explicitTimeoutMs, LIVE_JOB_TIMED_OUT, stopsVolumeUsers } from "../../../../volumes/access.ts";
import { isStateful } from "../../../../volumes/storage.ts";
import { isOfCurrentRun, recordOf, INTERRUPTED_BY_UPDATE } from "../../jobs/record.ts";
import { isGlobal, isInvalid, isLost, isOnNode, isOver, isRefused, stateOf } from "../../../common/tasks.ts";
import { hasPassed, type OrchestratorInputs, stateSince } from "../inputs.ts";
import { standingInDrain } from "../moves/drain.ts";
import { awaitsNode, isInReturnWindow, labelledFailoverDelayMs } from "../moves/failover.ts";
import { overlapsInTrial } from "../rollouts/batch.ts";
import { isKeptTooLate } from "../rollouts/earlier-version.ts";
import { handoverOf, hasReached, isLeavingWriter, isOutdated, updateCause, updateObstacle } from "./causes.ts";
import { updatesStartFirst } from "../../records/update-status.ts";
import { isEligible } from "../../records/eligibility.ts";
import type { EvictionCause, OccupiedSlot, StopReason, TaskStop, UrgentCause } from "./slot.ts";

export interface OwnStop extends TaskStop {
  readonly reason: UrgentCause | "removed";
}

/** What `service ps` shows for a task that `skein compose stop` or `restart` has ended. */
export const STOPPED_ON_REQUEST = "stopped on request";

const hasInvalidNode = ({ nodeId }: Task, world: OrchestratorInputs): boolean =>
  nodeId !== "" && isInvalid(world.node(nodeId));

/** Whether a service's task must stop, whatever else is in its slot. */
export function ownStop(task: Task, world: OrchestratorInputs): OwnStop | undefined {
  const { service } = world;
  if (service.startHold !== "" && stateOf(task) < TaskState.ASSIGNED && isOutdated(task, world)) {
    return { task, reason: "removed" };
  }
  if (service.stopped && isOnNode(task)) return { task, reason: "request", note: STOPPED_ON_REQUEST };
  if (hasInvalidNode(task, world)) {
    const mayStay = awaitsNode(task, world) || standingInDrain(task, world) !== undefined;
    return mayStay ? undefined : { task, reason: "failover" };
  }
  if (isGlobal(service) && !isEligible(world.node(task.nodeId), service)) return { task, reason: "eviction" };
  if (world.volumes.cannotFollowData(task) && updateObstacle(world) === undefined)
    return { task, reason: "volume move" };
  if (isKeptTooLate(task, world)) return { task, reason: "eviction" };
  // A task that fails in READY is replaced only once it is due to start, so that its replacement does not skip the
  // delay.
  return isOver(task) && task.desiredState !== TaskState.READY ? { task, reason: "restart" } : undefined;
}

/** Whether a job with `skein.volume.access=live` has timed out. The volume mover checks the other access modes. */
export function isOverdueLiveJob(task: Task, world: OrchestratorInputs): boolean {
  if (accessOf(task.serviceAnnotations) !== "live" || stateOf(task) < TaskState.STARTING) return false;
  const timeoutMs = explicitTimeoutMs(task);
  return timeoutMs !== undefined && hasPassed(stateSince(task, world) + timeoutMs, world);
}

/** Whether a job's task must stop. A completed task is left as it is. */
export function jobStop(task: Task, world: OrchestratorInputs): TaskStop | undefined {
  if (stateOf(task) === TaskState.COMPLETE) return undefined;
  if (isOver(task)) return { task, reason: "restart" };
  if (!isOfCurrentRun(task, world.service)) return { task, reason: "run ended", note: INTERRUPTED_BY_UPDATE };
  const run = recordOf(world.service);
  if (run && (run.state !== JobRun_State.ACTIVE || (run.restored && stateOf(task) < TaskState.RUNNING))) {
    return { task, reason: "run ended", note: run.reason };
  }
  if (world.service.stopped && isOnNode(task)) return { task, reason: "request", note: STOPPED_ON_REQUEST };
  if (isOverdueLiveJob(task, world)) return { task, reason: "volume move", note: LIVE_JOB_TIMED_OUT };
  if (!hasInvalidNode(task, world) || awaitsNode(task, world)) return undefined;
  // Wait while the node may return, because an early replacement would do the job's work a second time.
  if (isInReturnWindow(task, world) && labelledFailoverDelayMs(world) === undefined) return undefined;
  const note = `interrupted: its node ${isLost(world.node(task.nodeId)) ? "is down" : "was drained"}`;
  // For a job that stops a volume's users, a note makes the stop count as a failed attempt. That is intended only if
  // the job has a run record.
  return { task, reason: "failover", ...((run || !stopsVolumeUsers(task)) && { note }) };
}

export const requestedStop = (task: Task, reason: EvictionCause): OwnStop => ({ task, reason });

export const removalStops = (tasks: readonly Task[]): TaskStop[] => tasks.map((task) => ({ task, reason: "removed" }));

/** Stops a task that is neither its slot's current one nor a successor with a cause. */
export const surplusStop = (task: Task, reason: StopReason = "superseded"): TaskStop => ({ task, reason });

/** Stops the current task if its successor has come far enough. */
export function handoverStop(slot: OccupiedSlot, world: OrchestratorInputs): TaskStop | undefined {
  const { current, successor, cause } = slot;
  if (!successor || !hasReached(successor, handoverOf(cause, current, world.service).state, world)) return undefined;
  if (overlapsInTrial(slot, world)) return undefined;
  // The node has returned. A successor that is only prepared there replaces no task that still runs.
  if (cause === "failover" && successor.nodeId === current.nodeId && isStateful(current)) return undefined;
  return { task: current, reason: cause ?? "superseded", isHandover: true };
}

/** When an update's turn comes, the outdated tasks stop. With start-first, one of them serves until the handover. */
export function turnStops(slot: OccupiedSlot, world: OrchestratorInputs): TaskStop[] {
  const { current, successor } = slot;
  const outdated = successor && isOutdated(successor, world) ? [current, successor] : [current];
  let serving: Task | undefined;
  if (updatesStartFirst(world.service)) {
    const writers = slot.tasks.filter((task) => isLeavingWriter(task, world));
    if (stateOf(current) === TaskState.RUNNING && !writers.includes(current)) serving = current;
    else if (writers.length === 0) serving = outdated.findLast((task) => !isRefused(task));
  }
  const reason = updateCause(world.service);
  return outdated
    .filter((task) => task !== serving)
    .map((task) => ({ task, reason, isCancelled: serving === current }));
}

/** A task that is shut down stays in the history, and one that is removed does not. */
export function desiredStateAfter({ task, reason }: TaskStop): TaskState {
  const isUnused = reason === "move cancelled" && stateOf(task) < TaskState.STARTING;
  return reason === "removed" || reason === "node returned" || isUnused ? TaskState.REMOVE : TaskState.SHUTDOWN;
}

/**
 * Ends a task without waiting for its node, which stops the container when it learns of this. The task counts as
 * stopped at once, so one that may be writing data must be evicted instead.
 */
export function endTask(
  tx: Transaction,
  task: Task,
  end: { readonly state: TaskState; readonly message?: string; readonly err?: string },
  wall: number,
): void {
  if (!task.status) return;
  const timestamp = timestampFromMs(wall);
  tx.update("task", { ...task, status: { ...task.status, ...end, timestamp, appliedAt: timestamp } });
}

/** Ends a task that has no node. No node would report its stop, so it would keep its addresses while in the history. */
export function endIfUnassigned(tx: Transaction, id: string, wall: number): void {
  const task = tx.get("task", id);
  if (!task || stateOf(task) >= TaskState.ASSIGNED) return;
  endTask(tx, task, { state: TaskState.SHUTDOWN, message: "shutdown", err: "" }, wall);
}

/**
 * Plans the tasks of jobs: services whose tasks run to completion. This module is pure. `../jobs` decides when a run
 * starts and ends. Tasks of earlier runs are stopped, and remain as history.
 */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { relabelled } from "../../../policy/specs.ts";
import { isStateful } from "../../../volumes/storage.ts";
import { TASK_HISTORY } from "../../common/defaults.ts";
import { hasAttemptFailed, type JobPlace, placesToFill, takesNewTasks } from "../jobs/outcome.ts";
import { placeKey } from "../records/slot.ts";
import { asRun, hasNoReplicas, isOfCurrentRun, recordOf } from "../jobs/record.ts";
import { isDesiredRunning, isGlobal, isOnNode, isOver, byAge } from "../../common/tasks.ts";
import { mayStillRun } from "./moves/failover.ts";
import { hasPassed, type OrchestratorInputs, stateSince, tasksOfSlots } from "./inputs.ts";
import { nextTask, slotHistory } from "./tasks/next-task.ts";
import { restartDelayMs, shouldRestart, withRestart } from "../records/restarts.ts";
import { decideStart } from "./slots/starts.ts";
import { type SlotStep, stop } from "./slots/steps.ts";
import { isOverdueLiveJob, jobStop, removalStops } from "./slots/stops.ts";

export function jobSteps(inputs: OrchestratorInputs): SlotStep[] {
  const world = { ...inputs, service: asRun(inputs.service) };
  const { service, view } = world;
  const slots = tasksOfSlots(inputs);
  const history = Map.groupBy(view.tasksOfService(service.id).toSorted(byAge), (task) => placeKey(task, service));
  const steps: SlotStep[] = [...history.values()].flatMap((tasks) =>
    removalStops(beyondHistory(tasks, world)).map(stop),
  );
  const live: Task[] = [];
  for (const tasks of slots.values()) {
    for (const task of tasks.filter(isDesiredRunning)) {
      const decided = jobStop(task, world);
      if (decided) steps.push(stop(decided));
      if (decided || !isOfCurrentRun(task, service)) continue;
      live.push(task);
      // Docker's managers restart a job's task through READY.
      if (task.desiredState !== TaskState.READY) continue;
      if (decideStart(task, tasks, world).mayStart) steps.push({ do: "start", task });
    }
  }
  const added = (takesNewTasks(service) ? placesToFill(service, live, view.all("node")) : [])
    .flatMap((place) => fill(place, slots.get(placeKey(place, service)) ?? [], world))
    // Network policy does not wait for the next run.
    .map((step) => (step.do === "create" ? { ...step, task: relabelled(step.task, inputs.service) } : step));
  return [...steps, ...added];
}

/**
 * The tasks of earlier runs that exceed the history limit. The current run counts towards the limit, but the reaper
 * deletes its tasks. Docker retains all runs.
 */
function beyondHistory(slot: readonly Task[], { service, cluster }: OrchestratorInputs): Task[] {
  const limit = Number(cluster?.spec?.orchestration?.taskHistoryRetentionLimit ?? BigInt(TASK_HISTORY));
  const earlier = slot.filter((task) => !isOfCurrentRun(task, service));
  const current = Math.max(slot.length - earlier.length, hasNoReplicas(service.spec) ? 0 : 1);
  const past = earlier.filter((task) => isOver(task) || !(isOnNode(task) || isDesiredRunning(task)));
  return limit < 0 ? [] : past.slice(0, Math.max(0, past.length + current - limit));
}

/**
 * Creates a slot's task, after the restart delay if the previous one failed. A task that still writes the slot's data
 * delays it, even if it belongs to an older iteration. In a global job, the node sees to that.
 */
function fill(place: JobPlace, tasks: readonly Task[], world: OrchestratorInputs): SlotStep[] {
  const { service } = world;
  const before = tasks.filter((task) => isOfCurrentRun(task, service));
  const writer = (isGlobal(service) ? before : tasks).find((task) => isStateful(task) && mayStillRun(task, world));
  if (writer && !world.isPreview) return [{ do: "wait", task: writer, reason: { for: "own stop" } }];
  const last = before.at(-1);
  // Wait until the last task's stop is stored, because only then is it known whether it counts as a failure.
  const mayCountAsFailure = last && isDesiredRunning(last) && (recordOf(service) || isOverdueLiveJob(last, world));
  if (mayCountAsFailure && !world.isPreview) return [];
  const isRestart = last && hasAttemptFailed(last, service);
  if (isRestart && !shouldRestart(last)) return [];
  if (isRestart && !hasPassed(stateSince(last, world) + restartDelayMs(service), world)) return [];
  const task = nextTask(slotHistory(place, before), last, TaskState.COMPLETE, world);
  if (isRestart && task.restarts) task.restarts = withRestart(task.restarts, last);
  return [{ do: "create", task }];
}

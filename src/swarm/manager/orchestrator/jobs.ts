/**
 * Plans jobs: services whose tasks run to completion. Pure. Each update starts a new iteration. Unfinished tasks of older
 * iterations are removed, and finished ones remain as history.
 */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { isStateful } from "../../storage.ts";
import { isAccessTask } from "../../volume-access.ts";
import { TASK_HISTORY } from "../defaults.ts";
import { isDesiredRunning, isGlobal, isOver, stateOf } from "../tasks.ts";
import { getsNewTask } from "./eligibility.ts";
import { mayStillRun } from "./failover.ts";
import { hasPassed, type OrchestratorInputs, stateSince } from "./inputs.ts";
import { nextTask, slotHistory } from "./next-task.ts";
import { restartDelayMs, shouldRestart } from "./restarts.ts";
import type { SlotHistory } from "./slot.ts";
import { decideStart } from "./starts.ts";
import { type SlotStep, stop } from "./steps.ts";
import { jobStop, removalStops } from "./stops.ts";
import { byAge } from "./task.ts";

type JobPlace = SlotHistory["place"];

const isOfCurrentRun = (task: Task, { service }: OrchestratorInputs): boolean =>
  (task.jobIteration?.index ?? 0n) === (service.jobStatus?.jobIteration?.index ?? 0n);

export function jobSteps(world: OrchestratorInputs): SlotStep[] {
  const { service, view } = world;
  // A job's slots count from 0, which for other services means "no slot".
  const keyOf = ({ slot, nodeId }: JobPlace) => (isGlobal(service) ? nodeId : String(slot));
  const slots = Map.groupBy(view.tasksOfService(service.id).toSorted(byAge), keyOf);
  const steps: SlotStep[] = [];
  const live: Task[] = [];
  for (const tasks of slots.values()) {
    const earlier = tasks.filter((task) => !isOfCurrentRun(task, world));
    const unneeded = [...earlier.filter((task) => !isOver(task)), ...beyondHistory(earlier.filter(isOver), world)];
    for (const decided of removalStops(unneeded)) steps.push(stop(decided));
    for (const task of tasks.filter((one) => isOfCurrentRun(one, world) && isDesiredRunning(one))) {
      const decided = jobStop(task, world);
      if (decided) steps.push(stop(decided));
      else live.push(task);
      // Docker's managers restart a job's task through READY.
      if (decided || task.desiredState !== TaskState.READY) continue;
      if (decideStart(task, tasks, world).mayStart) steps.push({ do: "start", task });
    }
  }
  return [...steps, ...placesToFill(live, world).flatMap((place) => fill(place, slots.get(keyOf(place)) ?? [], world))];
}

/** `live` are the tasks of the current run that have completed or still may. */
function placesToFill(live: readonly Task[], { service, view }: OrchestratorInputs): JobPlace[] {
  const mode = service.spec?.mode;
  if (mode?.case !== "replicatedJob") {
    const used = new Set(live.map(({ nodeId }) => nodeId));
    const nodes = view.all("node").filter((node) => !used.has(node.id) && getsNewTask(node, service));
    return nodes.map(({ id }) => ({ slot: 0n, nodeId: id }));
  }
  const completed = live.filter((task) => stateOf(task) === TaskState.COMPLETE).length;
  const total = Number(mode.value.totalCompletions);
  const concurrent = Number(mode.value.maxConcurrent) || total;
  const missing = Math.min(concurrent, total - completed) - (live.length - completed);
  const used = new Set(live.map(({ slot }) => slot));
  const places: JobPlace[] = [];
  for (let slot = 0n; places.length < missing && slot < total; slot++) {
    if (!used.has(slot)) places.push({ slot, nodeId: "" });
  }
  return places;
}

/** The history limit includes the current iteration. Docker retains the tasks of all iterations. */
function beyondHistory(over: readonly Task[], { cluster }: OrchestratorInputs): Task[] {
  const limit = Number(cluster?.spec?.orchestration?.taskHistoryRetentionLimit ?? BigInt(TASK_HISTORY));
  return limit < 0 ? [] : over.slice(0, Math.max(0, over.length - limit + 1));
}

/**
 * Creates a slot's task, after the restart delay if the previous one failed. A task that still writes the slot's data
 * delays it, even if it belongs to an older iteration. In a global job, the node sees to that.
 */
function fill(place: JobPlace, tasks: readonly Task[], world: OrchestratorInputs): SlotStep[] {
  const { service } = world;
  const before = tasks.filter((task) => isOfCurrentRun(task, world));
  const writer = (isGlobal(service) ? before : tasks).find((task) => isStateful(task) && mayStillRun(task, world));
  if (writer && !world.isPreview) return [{ do: "wait", task: writer, reason: { for: "own stop" } }];
  const steps: SlotStep[] = [];
  const last = before.at(-1);
  if (last && hasFailed(last)) {
    const endedAt = stateSince(last, world);
    if (!shouldRestart(service, last, world.history, endedAt)) return [];
    if (!hasPassed(endedAt + restartDelayMs(service), world)) return [];
    steps.push({ do: "count restart", task: last });
  }
  const task = nextTask(slotHistory(place, before, world.wall), last, TaskState.COMPLETE, world);
  return [...steps, { do: "create", task }];
}

function hasFailed(task: Task): boolean {
  // Without counting as a failure, a job that is killed at its deadline would stop the volume's users again and again.
  const wasKilled = task.evictionReason !== "" && isAccessTask(task);
  return wasKilled || stateOf(task) === TaskState.FAILED || stateOf(task) === TaskState.REJECTED;
}

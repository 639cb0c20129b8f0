/**
 * Determines which slots of a job's current run still need a task, and whether the run has succeeded or failed. This
 * module is pure.
 */
import { create } from "@bufbuild/protobuf";
import {
  type JobRun,
  JobRun_State,
  JobRunSchema,
  type Node,
  type Service,
  type Task,
  type VolumeMove,
  VolumeMove_Phase,
} from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import type { Reader } from "../../../store/memory.ts";
import { LIVE_JOB_TIMED_OUT, stopsVolumeUsers } from "../../../volumes/access.ts";
import { timestampMs } from "../../common/defaults.ts";
import { getsNewTask } from "../records/eligibility.ts";
import { neverRestarts, shouldRestart } from "../records/restarts.ts";
import { isDesiredRunning, isOver, stateOf, byAge } from "../../common/tasks.ts";
import { allMoves, isUnderWay } from "../records/move.ts";
import { asRun, hasNoReplicas, isOfCurrentRun, iterationOf, recordOf } from "./record.ts";
import { tasksWithLast, placeKey } from "../records/slot.ts";

const { NONE, ACTIVE, STOPPING, SUCCEEDED, FAILED, STOPPED } = JobRun_State;

const NO_NODE = "no active node meets the job's constraints";

export type JobPlace = Pick<Task, "slot" | "nodeId">;

export interface JobFacts {
  /** The tasks of all of the job's runs. */
  readonly tasks: readonly Task[];
  readonly nodes: readonly Node[];
  readonly moves: readonly VolumeMove[];
}

export const jobFactsOf = ({ id }: Service, view: Reader): JobFacts => ({
  tasks: tasksWithLast(id, view),
  nodes: view.all("node"),
  moves: allMoves(view),
});

const isDone = (task: Task): boolean => isDesiredRunning(task) && stateOf(task) === TaskState.COMPLETE;
const changedAt = (task: Task): number => Math.floor(timestampMs(task.status?.appliedAt ?? task.meta?.updatedAt));

export function hasAttemptFailed(task: Task, service: Service): boolean {
  if (stateOf(task) === TaskState.FAILED || stateOf(task) === TaskState.REJECTED) return true;
  if (task.evictionReason === LIVE_JOB_TIMED_OUT) return true;
  const wasInterrupted = !isDesiredRunning(task) || stateOf(task) > TaskState.COMPLETE;
  if (wasInterrupted && neverRestarts(task) && recordOf(service)) return true;
  // Without counting as a failure, a job that is killed at its deadline would stop the volume's users again and again.
  return task.evictionReason !== "" && stopsVolumeUsers(task);
}

export const failureText = (task: Task): string => task.evictionReason || task.status?.err || "its task was stopped";

export function takesNewTasks(service: Service): boolean {
  const run = recordOf(service);
  return !run || (run.state === ACTIVE && !run.restored);
}

/**
 * The slots, or for a global job the nodes, that need a new task. `live` are the tasks of the current run that have
 * completed or still may.
 */
export function placesToFill(service: Service, live: readonly Task[], nodes: readonly Node[]): JobPlace[] {
  const mode = service.spec?.mode;
  if (mode?.case !== "replicatedJob") {
    const used = new Set(live.map(({ nodeId }) => nodeId));
    const free = nodes.filter((node) => !used.has(node.id) && getsNewTask(node, service));
    return free.map(({ id }) => ({ slot: 0n, nodeId: id }));
  }
  const completed = live.filter(isDone).length;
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

/** Whether the job's volume operation is still undecided. A restore can fail even after its task has completed. */
export const awaitsCommit = ({ tasks, moves }: JobFacts): boolean =>
  moves.some(
    (move) =>
      (isUnderWay(move) || move.phase === VolumeMove_Phase.RECOVERING) && tasks.some(({ id }) => id === move.jobTaskId),
  );

/**
 * The run with its result; undefined while it has work left. `isRetried` applies the restart policy to a failed task.
 */
export function endedRun(
  run: JobRun,
  stored: Service,
  facts: JobFacts,
  isRetried: (task: Task) => boolean,
): JobRun | undefined {
  const service = asRun(stored);
  const tasks = facts.tasks.filter((task) => isOfCurrentRun(task, service)).sort(byAge);
  if (tasks.some((task) => isDesiredRunning(task) && !isOver(task)) || awaitsCommit(facts)) return undefined;
  const last = new Map(tasks.map((task) => [placeKey(task, service), task]));
  const open = placesToFill(service, tasks.filter(isDone), facts.nodes);
  const getsTask = (place: JobPlace) => {
    const task = last.get(placeKey(place, service));
    return !task || !hasAttemptFailed(task, service) || isRetried(task);
  };
  if (takesNewTasks(service) && open.some(getsTask)) return undefined;

  const endedMs = tasks.reduce((at, task) => Math.max(at, changedAt(task)), run.startedMs);
  const ended = { ...run, spec: undefined, specVersion: undefined, endedMs };
  const unfinished = [...last.values()].find((task) => !isDone(task));
  if (tasks.length > 0 && open.length === 0 && !unfinished) return { ...ended, state: SUCCEEDED, reason: "" };
  if (run.state === STOPPING) return { ...ended, state: STOPPED };
  if (!unfinished) return { ...ended, state: FAILED, reason: run.reason || NO_NODE };
  const container = unfinished.status?.runtimeStatus;
  const exitCode = container?.case === "container" ? container.value.exitCode : 0;
  return { ...ended, state: FAILED, reason: failureText(unfinished), exitCode };
}

/** Builds the initial state of the current run for a job that has no stored `JobRun`. */
export function unrecordedRun(service: Service): JobRun {
  const { spec, specVersion, jobStatus } = service;
  const run = create(JobRunSchema, { iteration: iterationOf(service), state: NONE });
  if (hasNoReplicas(spec)) return run;
  return { ...run, state: ACTIVE, spec, specVersion, startedMs: Math.floor(timestampMs(jobStatus?.lastExecution)) };
}

/** The current run, from its record or else from its tasks. */
export function currentRun(service: Service, facts: JobFacts): JobRun {
  const recorded = recordOf(service);
  const run = recorded ?? unrecordedRun(service);
  if (recorded || run.state === NONE) return run;
  return endedRun(run, service, facts, shouldRestart) ?? run;
}

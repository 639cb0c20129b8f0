/** Builds the status of jobs and their runs that the API reports. This module is pure. */
import { type JobRun, JobRun_State, type Service, type Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { nameOf, stoppedText } from "../../../status/names.ts";
import type { ControlApi } from "../../../types.ts";
import { accessedVolumes, accessOf } from "../../../volumes/access.ts";
import { isDesiredRunning, isJob, isOnNode, isRefused, stateOf, byAge } from "../../common/tasks.ts";
import { blocksAccess, isUnderWay, jobWaitText } from "../records/move.ts";
import { currentRun, failureText, hasAttemptFailed, type JobFacts } from "./outcome.ts";
import { placeKey } from "../records/slot.ts";
import { cronOf, isOfCurrentRun, isRunActive, scheduleOf } from "./record.ts";
import { nextTick } from "./ticks.ts";
import type { JobProgress, JobRunView, JobView, NamedJobView } from "./types.ts";
import { neverRestarts } from "../records/restarts.ts";

const { NONE, ACTIVE, STOPPING, SUCCEEDED, FAILED, STOPPED } = JobRun_State;

const stateNames: Partial<Record<JobRun_State, JobRunView["state"]>> = {
  [STOPPING]: "stopping",
  [SUCCEEDED]: "succeeded",
  [FAILED]: "failed",
  [STOPPED]: "stopped",
};

function activity(service: Service, facts: JobFacts): Pick<JobRunView, "state" | "reason"> {
  if (service.stopped) return { state: "waiting", reason: stoppedText };
  if (service.startHold !== "") return { state: "waiting", reason: service.startHold };
  const tasks = facts.tasks.filter((task) => isOfCurrentRun(task, service)).sort(byAge);
  const restore = facts.moves.find(
    (move) => move.awaitedJob !== "" && isUnderWay(move) && tasks.some(({ id }) => id === move.jobTaskId),
  );
  if (restore) {
    const remedy = `'skein job stop ${restore.awaitedJob}' ends it`;
    return { state: "waiting", reason: `${jobWaitText(restore, restore.awaitedJob)}; ${remedy}` };
  }
  const refused = tasks.find((task) => isDesiredRunning(task) && isRefused(task));
  // A run is not unschedulable while it has tasks on nodes, because those may be what uses up the capacity.
  if (refused && !tasks.some((task) => isDesiredRunning(task) && isOnNode(task))) {
    const volumes = accessedVolumes(refused).map(({ source }) => source);
    const isQueued = facts.moves.some((move) => blocksAccess(move, volumes));
    return { state: isQueued ? "waiting" : "unschedulable", reason: refused.status?.err ?? "" };
  }
  const keyOf = (task: Task) => placeKey(task, service);
  const done = new Set(tasks.filter((task) => stateOf(task) === TaskState.COMPLETE).map(keyOf));
  const failed = tasks.findLast((task) => hasAttemptFailed(task, service) && !done.has(keyOf(task)));
  if (!failed) return { state: "running", reason: "" };
  return { state: neverRestarts(failed) ? "running" : "retrying", reason: failureText(failed) };
}

const runView = (run: JobRun, service: Service, facts: JobFacts): JobRunView => ({
  number: Number(run.iteration),
  state: stateNames[run.state] ?? "running",
  reason: run.reason,
  ...(run.state === ACTIVE && activity(service, facts)),
  exitCode: run.exitCode,
  ...(run.tickMs !== undefined && { scheduledAt: run.tickMs }),
  startedAt: run.startedMs,
  ...(!isRunActive(run) && { endedAt: run.endedMs }),
});

export function jobView(service: Service, facts: JobFacts): JobView {
  const run = currentRun(service, facts);
  const schedule = scheduleOf(service.spec);
  const cron = cronOf(service);
  const { previous, ticks, succeededMs } = service.jobRuns ?? {};
  const last = run.state === NONE || isRunActive(run) ? previous : run;
  const succeededAt = run.state === SUCCEEDED ? run.endedMs : succeededMs;
  const nextRunAt = cron && ticks && nextTick(ticks, cron);
  const owed = ticks && cron?.next(Math.max(ticks.sinceMs, succeededAt ?? 0));
  const overdueAt = owed && cron?.next(owed);
  return {
    schedule: typeof schedule === "object" ? schedule.text : (schedule ?? ""),
    suspended: typeof schedule === "object" && !cron,
    replacesVolumes: accessOf(service.spec?.annotations) === "replace",
    ...(isRunActive(run) && { active: runView(run, service, facts) }),
    ...(last && { last: runView(last, service, facts) }),
    ...(nextRunAt !== undefined && { nextRunAt }),
    ...(succeededAt !== undefined && { succeededAt }),
    ...(overdueAt !== undefined && { overdueAt }),
    skippedTicks: ticks?.skipped ?? 0,
    ...(ticks?.skipReason && { skipped: { at: ticks.skippedMs, reason: ticks.skipReason } }),
  };
}

type JobSource = Pick<ControlApi, "services" | "tasks" | "nodes" | "cluster">;

function factsIn(swarm: JobSource): (service: Service) => JobFacts {
  const tasks = Map.groupBy(swarm.tasks(), ({ serviceId }) => serviceId);
  return ({ id }) => ({ tasks: tasks.get(id) ?? [], nodes: swarm.nodes(), moves: swarm.cluster().volumeMoves });
}

export function listJobs(swarm: JobSource): NamedJobView[] {
  const factsOf = factsIn(swarm);
  return swarm
    .services()
    .filter(isJob)
    .map((service) => ({ id: service.id, name: nameOf(service), ...jobView(service, factsOf(service)) }))
    .sort((a, b) => (a.name < b.name ? -1 : 1));
}

/** The progress of one run. Only a job's current run and the one before it are known. */
export function runProgress(swarm: JobSource, service: Service, iteration: bigint): JobProgress | undefined {
  const facts = factsIn(swarm)(service);
  const run = [currentRun(service, facts), service.jobRuns?.previous].find(
    (candidate) => candidate?.iteration === iteration,
  );
  if (!run || run.state === NONE) return undefined;
  const started = facts.tasks.filter(
    (task) => task.jobIteration?.index === iteration && task.nodeId !== "" && stateOf(task) >= TaskState.STARTING,
  );
  return {
    serviceId: service.id,
    name: nameOf(service),
    ...runView(run, service, facts),
    finished: !isRunActive(run),
    tasks: started.sort(byAge).map(({ id }) => id),
  };
}

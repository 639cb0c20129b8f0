/** Whether a service's latest deploy has succeeded, has failed or is still under way. Pure. */
import type { Node, Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState, UpdateStatus_UpdateState } from "#proto/docker/swarmkit/types_pb.js";
import { hasAttemptFailed } from "../../swarm/manager/deciding/jobs/outcome.ts";
import { hasNoReplicas, isOfCurrentRun, recordOf } from "../../swarm/manager/deciding/jobs/record.ts";
import { isInCrashLoop, REPEATED_CRASHES } from "../../swarm/manager/deciding/plan/tasks/crashes.ts";
import { getsNewTask } from "../../swarm/manager/deciding/records/eligibility.ts";
import { stateSince, storedTimes, type TimeInputs } from "../../swarm/manager/deciding/plan/inputs.ts";
import { completionWindowMs, isFinishedScript } from "../../swarm/manager/deciding/plan/tasks/one-shot.ts";
import { hasExitedByItself } from "../../swarm/manager/deciding/records/restarts.ts";
import { isDirty, tasksBySlot } from "../../swarm/manager/deciding/plan/tasks/task.ts";
import {
  isRolledBack,
  isRollingBack,
  isUpdatePaused,
  isUpdateUnderWay,
  isUpdateWaiting,
} from "../../swarm/manager/deciding/records/update-status.ts";
import { failedAttempt, lackOfRoom, trialWait } from "../../swarm/manager/deciding/plan/slots/wait-texts.ts";
import {
  exitReason,
  isDesiredRunning,
  isLost,
  isOver,
  isRefused,
  stateOf,
  runTimeMs,
  byAge,
} from "../../swarm/manager/common/tasks.ts";
import { hasWaitingText } from "../../swarm/specs/start-order.ts";
import { stoppedText } from "../../swarm/status/names.ts";
import { failingCheckOf } from "../../swarm/status/service-status.ts";
import { familiarImage, taskImage } from "./image-name.ts";
import type { JobView, ServiceVerdict, VerdictCause } from "./types.ts";
import { causeTexts, idleTexts } from "./verdict-text.ts";
import { storedRollout, trialMs } from "../../swarm/manager/deciding/records/rollout.ts";

/** Extra time for the leader to mark an update as completed after its monitor period has ended. */
const COMPLETION_MS = 1_000;

interface VerdictLookups {
  readonly node: (id: string) => Node | undefined;
  readonly nodes: () => readonly Node[];
  readonly now: number;
}

type Judgement = Pick<ServiceVerdict, "state" | "cause" | "summary" | "reason" | "failedTask">;

const ready: Judgement = { state: "ready", cause: "done", summary: causeTexts.done, reason: "" };
const pending = (cause: VerdictCause, reason = ""): Judgement => ({
  state: "pending",
  cause,
  summary: causeTexts[cause],
  reason,
});
/** A wait may end by itself, as one for a job or for a node's answer does. */
const blocked = (reason: string): Judgement => ({
  ...pending("blocked", reason),
  ...(reason.startsWith("waiting for") && { summary: "is waiting" }),
});
const failed = (cause: VerdictCause, task: Task | undefined, reason = task ? exitReason(task) : ""): Judgement => ({
  state: "failed",
  cause,
  summary: causeTexts[cause],
  reason,
  ...(task && { failedTask: task.id }),
});

/** The progress of a service's current spec across its slots. */
interface Rollout {
  readonly service: Service;
  readonly time: TimeInputs;
  readonly wanted: number;
  /** The tasks that represent the slots: each slot's tasks that should be running, or else its last task. */
  readonly standing: readonly Task[];
  /** The tasks in `standing` that have the current spec. */
  readonly latest: readonly Task[];
  /** One running or finished task for each slot whose `standing` tasks all have the current spec. */
  readonly done: readonly Task[];
  /** Finds the newest task with the current spec that exited by itself, in the slot of `inSlotOf` or in any slot. */
  readonly lastExit: (inSlotOf?: Task) => Task | undefined;
}

export function serviceVerdict(
  service: Service,
  tasks: readonly Task[],
  job: JobView | undefined,
  lookups: VerdictLookups,
): ServiceVerdict {
  if (job) return jobVerdict(service, tasks, job);
  const hasSpec = (task: Task) => !isDirty(service, task, lookups.node(task.nodeId));
  const isUp = (task: Task) =>
    isDesiredRunning(task) &&
    stateOf(task) === TaskState.RUNNING &&
    !task.status?.ending &&
    !isLost(lookups.node(task.nodeId));

  const { slots, wanted } = wantedSlots(service, tasks, lookups);
  const bySlot = slots.map((slot) => (slot.some(isDesiredRunning) ? slot.filter(isDesiredRunning) : slot.slice(-1)));
  const standing = bySlot.flat();
  const done = bySlot.flatMap(
    (slot) => (slot.every(hasSpec) && slot.find((task) => isUp(task) || isFinishedScript(task))) || [],
  );
  const lastExit = (inSlotOf?: Task) =>
    (slots.find((slot) => inSlotOf && slot.includes(inSlotOf)) ?? tasks)
      .filter((task) => hasExitedByItself(task) && hasSpec(task))
      .sort(byAge)
      .at(-1);
  const time = storedTimes(lookups.now);
  const judgement = judge({ service, time, wanted, standing, latest: standing.filter(hasSpec), done, lastExit });

  // After an automatic rollback, the current spec is the earlier version, and not the one that was deployed last.
  const isLatest = (task: Task) => hasSpec(task) !== wasRolledBackByItself(service);
  const heldBack = standing.map(trialWait).find(Boolean);
  return {
    ...judgement,
    ...(heldBack && { heldBack }),
    done: Math.min(done.length, wanted),
    wanted,
    serving: versionsIn(tasks.filter(isUp), isLatest),
  };
}

/**
 * Returns the tasks of each slot, and the desired number of slots. For a global service, nodes that are down, drained
 * or paused do not count, because no task is started or updated there.
 */
function wantedSlots(service: Service, tasks: readonly Task[], lookups: VerdictLookups) {
  const bySlot = tasksBySlot(tasks.filter(({ desiredState }) => desiredState < TaskState.REMOVE));
  const mode = service.spec?.mode;
  if (mode?.case === "replicated") return { slots: [...bySlot.values()], wanted: Number(mode.value.replicas) };
  const nodes = lookups.nodes().filter((node) => getsNewTask(node, service));
  return { slots: nodes.map(({ id }) => bySlot.get(id) ?? []), wanted: nodes.length };
}

function versionsIn(running: readonly Task[], isLatest: (task: Task) => boolean): ServiceVerdict["serving"] {
  return [true, false].flatMap((latest) => {
    const byImage = Map.groupBy(
      running.filter((task) => isLatest(task) === latest),
      taskImage,
    );
    return [...byImage].map(([image, { length }]) => ({ image, latest, tasks: length }));
  });
}

const wasRolledBackByItself = (service: Service): boolean =>
  isRolledBack(service) && service.updateStatus?.failure !== undefined;

function judge(rollout: Rollout): Judgement {
  const { service, wanted, done } = rollout;
  if (wanted === 0) return { ...ready, summary: idleTexts.empty };
  if (wasRolledBackByItself(service) && !isUpdatePaused(service)) {
    const failure = updateFailure("rolled-back", rollout);
    return isRollingBack(service) ? { ...failure, ...pending("rolling-back", failure.reason) } : failure;
  }
  const failure = taskFailure(rollout);
  // Even a paused update can succeed if it has reached every slot. The pause may be due only to the normal exit of a
  // one-shot task, or to a single early crash.
  if (!failure && done.length >= wanted && !wasRolledBackByItself(service)) return proof(rollout);
  if (!isUpdatePaused(service)) return failure ?? obstacle(rollout);
  if (service.updateStatus?.state === UpdateStatus_UpdateState.PAUSED) return updateFailure("update-paused", rollout);
  const exited = rollout.lastExit();
  return failed("rollback-paused", exited, exited ? exitReason(exited) : service.updateStatus?.message);
}

function updateFailure(cause: "rolled-back" | "update-paused", { service, lastExit }: Rollout): Judgement {
  const { failure, message = "" } = service.updateStatus ?? {};
  // Prefer the latest exit. In a crash loop, the task that paused the update is soon deleted together with its log.
  const exited = cause === "update-paused" ? lastExit() : undefined;
  if (exited) return failed(cause, exited);
  if (!failure) return failed(cause, undefined, message);
  const reason = cause === "rolled-back" ? `${familiarImage(failure.image)}: ${failure.error}` : failure.error;
  return { ...failed(cause, undefined, reason), failedTask: failure.taskId };
}

function taskFailure({ service, time, standing, latest, lastExit }: Rollout): Judgement | undefined {
  // Exit status 0 is no success if the task replaced a long-running server and ended within the trial.
  const hasSucceeded = (task: Task) =>
    isFinishedScript(task) && (task.oneShot !== false || runTimeMs(task, time.wall) >= trialMs(service));
  const ended = latest.find((task) => {
    if (isFinishedScript(task)) return !hasSucceeded(task);
    // A global task (slot 0) that was shut down is no failure, because a new one starts when its node returns.
    return !isDesiredRunning(task) && (hasExitedByItself(task) || task.slot > 0n);
  });
  if (ended)
    return failed("stopped", ended, exitReason(ended) || "it was shut down, and its restart condition is none");

  const looping = latest.find((task) => isInCrashLoop(task, time));
  if (looping) {
    const exited = lastExit(looping);
    return failed(exited && stateOf(exited) === TaskState.COMPLETE ? "rerunning" : "crashing", exited);
  }
  const retried = isUpdateUnderWay(service) && standing.map(failedAttempt).find(Boolean);
  return retried ? failed("crashing", undefined, retried) : undefined;
}

/** Judges a deploy that has reached every slot. It is ready once its tasks have run long enough, or have completed. */
function proof({ service, time, done }: Rollout): Judgement {
  const running = done.filter((task) => !isFinishedScript(task));
  const ageMs = (task: Task) => time.now - stateSince(task, time);
  if (running.length === 0) {
    // While the update is under way, a one-shot task's exit may still trigger the update's failure action.
    return isUpdateUnderWay(service) ? pending("completing") : ready;
  }
  if (running.some((task) => ageMs(task) < completionWindowMs(task))) {
    return running.some(({ oneShot }) => oneShot)
      ? pending("completing")
      : pending("proving", "it has no health check or published port, and its restart condition suits a one-shot");
  }
  const periodMs = trialMs(service);
  const hasPassed = storedRollout(service)?.passed ?? running.some((task) => ageMs(task) >= periodMs);
  const isMonitored = isUpdateUnderWay(service) && running.some((task) => ageMs(task) < periodMs + COMPLETION_MS);
  return hasPassed && !isMonitored ? ready : pending("proving");
}

/** Explains what a deploy that has not reached every slot is waiting for. */
function obstacle({ service, standing }: Rollout): Judgement {
  if (service.startHold !== "") return pending("prerequisite", service.startHold);
  if (isUpdateWaiting(service)) return pending("prerequisite", service.updateStatus?.message);
  // A task keeps the text of a hold or a stop that has ended until the scheduler's next pass.
  const isStale = (text?: string) => hasWaitingText(text) || text === stoppedText;
  const live = standing.filter((task) => isDesiredRunning(task) && !isOver(task) && !isStale(task.status?.err));
  const refusal = live.map(lackOfRoom).find(Boolean) ?? live.find(isRefused)?.status?.err;
  if (refusal) return blocked(refusal);
  const reasons = live.map(({ status, waitReason }) => status?.err || waitReason || failingCheckOf(status));
  return pending("starting", reasons.find(Boolean));
}

/** Judges a job by its latest run. Deploying one that is scheduled or has no replicas starts no run, so it is ready. */
function jobVerdict(service: Service, tasks: readonly Task[], job: JobView): ServiceVerdict {
  const mode = service.spec?.mode;
  const run = job.active ?? job.last;
  if (job.schedule !== "" || (hasNoReplicas(service.spec) && !recordOf(service))) {
    const isScheduled = job.schedule !== "" && job.schedule !== "manual" && !job.suspended;
    return { ...ready, summary: idleTexts[isScheduled ? "scheduled" : "manual"], done: 0, wanted: 0, serving: [] };
  }

  const own = tasks.filter((task) => isOfCurrentRun(task, service)).sort(byAge);
  const attempts = own.filter((task) => hasAttemptFailed(task, service));
  const done = own.filter((task) => stateOf(task) === TaskState.COMPLETE).length;
  const wanted =
    mode?.case === "replicatedJob"
      ? Number(mode.value.totalCompletions)
      : new Set(own.map(({ nodeId }) => nodeId)).size;
  const judgement = (): Judgement => {
    switch (run?.state) {
      case "succeeded":
        return ready;
      case "failed":
      case "stopped":
        return failed("job-failed", attempts.at(-1), run.reason);
      case "unschedulable":
        return run.reason === stoppedText ? pending("completing") : blocked(run.reason);
      case "waiting":
        return pending("prerequisite", run.reason);
      default: {
        const keepsFailing = run?.state === "retrying" && attempts.length >= REPEATED_CRASHES;
        if (keepsFailing) return failed("crashing", attempts.at(-1), run.reason);
        // A node holds a task that it cannot start yet, such as one whose pinned volume is missing.
        const held = own.find(
          (task) => isDesiredRunning(task) && stateOf(task) < TaskState.RUNNING && task.status?.err,
        );
        return pending("completing", held?.status?.err ?? run?.reason);
      }
    }
  };
  return { ...judgement(), done, wanted, serving: [] };
}

/** Records what a rollout's tasks have done, and so decides when it passes its trial. This module is pure. */
import type { Rollout, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { timestampMs } from "../../../common/defaults.ts";
import { isDesiredRunning, stateOf, createdAt } from "../../../common/tasks.ts";
import { hasWorkedFor, type OrchestratorInputs, stateSince } from "../inputs.ts";
import { isOutdated, isUp } from "../slots/causes.ts";
import type { Slot } from "../slots/slot.ts";
import { isRolledBack, isUpdateUnderWay } from "../../records/update-status.ts";
import { isInBatch } from "./batch.ts";
import { passed, trialMs } from "../../records/rollout.ts";
import { startsOf, withStarts } from "./started-data.ts";

export interface TrialProgress {
  readonly rollout: Rollout;
  /** Whether no new task runs yet, so that the trial's time begins with the next one. */
  readonly awaitsRunningTask: boolean;
}

const tasksIn = (slot: Slot): readonly Task[] =>
  slot.phase === "removed" ? [] : slot.phase === "finished" ? [slot.last] : slot.tasks.filter(isDesiredRunning);

export function observeTrial(slots: readonly Slot[], world: OrchestratorInputs): TrialProgress {
  const { service } = world;
  const hasSpec = ({ tasks }: Slot) => tasks.some((task) => !isOutdated(task, world));
  const rollout = world.rollout.heldBack && slots.some(hasSpec) ? { ...world.rollout, heldBack: false } : world.rollout;
  if (rollout.passed) return { rollout, awaitsRunningTask: false };

  const isEverywhere = !slots.some((slot) => tasksIn(slot).some((task) => isOutdated(task, world)));
  const isSinceFirst = ({ specVersion }: Task) => (specVersion?.index ?? 0n) >= rollout.firstVersion;
  const isNew = (task: Task) =>
    isRolledBack(service) ? createdAt(task) >= timestampMs(service.updateStatus?.startedAt) : isSinceFirst(task);
  // A task from before the rollout may match its spec, but does not show that this spec can still start. It counts only
  // where no new task is to be expected.
  const replacesNothing = isEverywhere && rollout.batch.length === 0 && !isUpdateUnderWay(service);
  const tasks = slots.flatMap((slot) =>
    tasksIn(slot).filter(
      (task) => !isOutdated(task, world) && (isNew(task) || replacesNothing || isInBatch(slot, world)),
    ),
  );
  const running = tasks.filter((task) => isDesiredRunning(task) && isUp(task, world) && !task.status?.ending);
  const begun = rollout.begun || tasks.some((task) => stateOf(task) === TaskState.RUNNING);
  // A one-shot may never run for a whole trial. Its exit with 0 passes once no replica is left to protect.
  const hasSucceeded = isEverywhere && tasks.some((task) => stateOf(task) === TaskState.COMPLETE);
  if (hasSucceeded || hasAnyPassed(running, world)) {
    return { rollout: passed({ ...rollout, begun }), awaitsRunningTask: false };
  }

  // The report that finishes a task may be the first to say that it had started.
  const started = startsOf(world.view.tasksOfService(service.id).filter(isSinceFirst), service);
  const staying = new Set(slots.filter((slot) => isInBatch(slot, world)).map(({ key }) => key));
  const batch = rollout.batch.filter((key) => staying.has(key));
  return {
    rollout: { ...rollout, begun, batch, started: withStarts(rollout.started, started) },
    awaitsRunningTask: running.length === 0,
  };
}

/**
 * Goes from the oldest task to the first that is too young, so that only one node is asked for an early heartbeat. The
 * time is that of a single task, so a replacement starts it again.
 */
function hasAnyPassed(running: readonly Task[], world: OrchestratorInputs): boolean {
  const ms = trialMs(world.service);
  for (const task of running.toSorted((a, b) => stateSince(a, world) - stateSince(b, world))) {
    if (hasWorkedFor(task, ms, world)) return true;
    if (stateSince(task, world) + ms > world.now) break;
  }
  return false;
}

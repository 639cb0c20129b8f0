/** Stores what Docker and leaders before 0.6 left to be read from a service's history. This module is pure. */
import { create } from "@bufbuild/protobuf";
import { RestartsSchema, type Service, type Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState, UpdateStatus_UpdateState } from "#proto/docker/swarmkit/types_pb.js";
import type { Reader } from "../../../store/memory.ts";
import { storedRollout } from "../records/rollout.ts";
import { hasExitedByItself, sharesAttempts, withRestart } from "../records/restarts.ts";
import { isOfVersion } from "../plan/tasks/task.ts";
import { updateFailureOf, isRolledBack } from "../records/update-status.ts";
import { exitReason, isJob, slotOf, byAge } from "../../common/tasks.ts";
import { rebuiltRollout } from "./rebuilt-rollout.ts";
import type { MigrationWrite } from "./types.ts";

/** Version 0.5 stored the record of a failed fetch without `neverHeldSlot`, and with this status. */
function withFetchMark(task: Task): Task {
  const { state, message, appliedBy } = task.status ?? {};
  const isFailedFetch = state === TaskState.REJECTED && message === "preparing" && appliedBy === "";
  return isFailedFetch && !task.neverHeldSlot ? { ...task, neverHeldSlot: true } : task;
}

/** Counts the attempts that led to `task` among the `earlier` tasks of its slot, which are ordered oldest first. */
function withRestarts(task: Task, earlier: readonly Task[]): Task {
  if (task.restarts || !task.spec?.restart?.maxAttempts) return task;
  const attempts = earlier.filter((other) => hasExitedByItself(other) && sharesAttempts(other, task));
  return attempts.length > 0 ? { ...task, restarts: attempts.reduce(withRestart, create(RestartsSchema)) } : task;
}

function migratedTasks(service: Service, tasks: readonly Task[]): Task[] {
  // Job slots start at 0, which for other services means "no slot".
  const slots = Map.groupBy(tasks.toSorted(byAge), (task) =>
    service.spec?.mode.case === "replicatedJob" ? String(task.slot) : slotOf(task),
  );
  return [...slots.values()].flatMap((slot) =>
    slot.map((task, at) => withFetchMark(withRestarts(task, slot.slice(0, at)))),
  );
}

/** Leaders before 0.4 stored only in the message that an update waits for a prerequisite. */
function withWaiting(service: Service): Service {
  const status = service.updateStatus;
  if (status?.state !== UpdateStatus_UpdateState.UPDATING || status.waiting !== undefined) return service;
  if (!status.message.startsWith("update waiting")) return service;
  return { ...service, updateStatus: { ...status, waiting: true } };
}

/**
 * Docker and leaders before 0.5 did not record what had caused an automatic rollback. It is recognized by the missing
 * previous spec, which a manual rollback would have kept.
 */
function withRollbackCause(service: Service, tasks: readonly Task[]): Service {
  const status = service.updateStatus;
  if (!status || status.failure || !isRolledBack(service) || service.previousSpec || service.proofs) return service;
  const failed = tasks.filter((task) => !isOfVersion(service, task) && hasExitedByItself(task) && exitReason(task));
  const last = failed.sort(byAge).at(-1);
  return last ? { ...service, updateStatus: { ...status, failure: updateFailureOf(last) } } : service;
}

function withRollout(service: Service, tasks: readonly Task[], view: Reader): Service {
  if (isJob(service) || storedRollout(service)) return service;
  return { ...withRollbackCause(service, tasks), proofs: undefined, rollout: rebuiltRollout(service, tasks, view) };
}

export function* missingSlotRecords(view: Reader): Iterable<MigrationWrite> {
  for (const service of view.all("service")) {
    const tasks = migratedTasks(service, view.tasksOfService(service.id));
    const migrated = withRollout(withWaiting(service), tasks, view);
    if (migrated !== service) yield { kind: "service", put: migrated };
    for (const task of tasks) if (task !== view.get("task", task.id)) yield { kind: "task", put: task };
  }
}

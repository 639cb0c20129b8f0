/**
 * Starts and stops a job's runs. Each change is one write of the service; the orchestrator then adjusts the tasks. This
 * module is pure.
 */
import { create } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { JobRun_State, JobRunSchema, type Service } from "#proto/docker/swarmkit/objects_pb.js";
import { ReplicatedJobSchema, type ServiceSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { JobStatusSchema, UpdateStatus_UpdateState, UpdateStatusSchema } from "#proto/docker/swarmkit/types_pb.js";
import { conflict, invalid, notFound } from "../../../../base/errors.ts";
import { nameOf } from "../../../status/names.ts";
import { initialHold } from "../../../specs/start-order.ts";
import type { Reader } from "../../../store/memory.ts";
import type { Transaction } from "../../../store/transaction.ts";
import {
  INTERRUPTED_BY_UPDATE,
  cronOf,
  hasNoReplicas,
  isRunActive,
  iterationOf,
  keepsRun,
  recordOf,
  scheduleOf,
  withRuns,
} from "./record.ts";
import { isJob } from "../../common/tasks.ts";
import { currentRun, jobFactsOf, unrecordedRun } from "./outcome.ts";
import { alignedTicks } from "./ticks.ts";

const { NONE, ACTIVE, STOPPING, SUCCEEDED, STOPPED } = JobRun_State;

const atIteration = (service: Service, index: bigint, wall: number): Service => ({
  ...service,
  startHold: service.spec ? initialHold(service.spec) : "",
  jobStatus: create(JobStatusSchema, { jobIteration: { index }, lastExecution: timestampFromMs(wall) }),
});

/** Gives `next` a new iteration, and keeps the result of the run of `before`. */
function nextIteration(before: Service, next: Service, view: Reader, wall: number): Service {
  const run = currentRun(before, jobFactsOf(before, view));
  const started = atIteration(next, iterationOf(before) + 1n, wall);
  if (run.state === NONE) return started;
  const interrupted = { state: STOPPED, reason: run.reason || INTERRUPTED_BY_UPDATE, endedMs: wall };
  return withRuns(started, {
    current: undefined,
    previous: { ...run, ...(isRunActive(run) && interrupted), spec: undefined, specVersion: undefined },
    ...(run.state === SUCCEEDED && { succeededMs: run.endedMs }),
  });
}

/**
 * Marks a change that starts no run as a completed update. Otherwise Docker's CLI, without `--detach`, would wait for
 * the job's tasks to complete.
 */
function withoutNewRun(service: Service, wall: number): Service {
  const time = timestampFromMs(wall);
  const updateStatus = create(UpdateStatusSchema, {
    state: UpdateStatus_UpdateState.COMPLETED,
    message: "the next run uses this spec",
    startedAt: time,
    completedAt: time,
  });
  return withRuns({ ...service, updateStatus }, { ticks: alignedTicks(service.jobRuns?.ticks, cronOf(service), wall) });
}

export function createdJob(service: Service, wall: number): Service {
  const job = atIteration(service, 0n, wall);
  if (!scheduleOf(job.spec)) return job;
  return withoutNewRun(withRuns({ ...job, startHold: "" }, { current: create(JobRunSchema, { state: NONE }) }), wall);
}

/**
 * Applies an update to a job, which starts a new run unless the job is scheduled. `next` is `before` with its new spec.
 */
export function updatedJob(before: Service, next: Service, view: Reader, wall: number): Service {
  if (!keepsRun(before.spec, next.spec)) return nextIteration(before, next, view, wall);
  return withoutNewRun(withRuns(next, { current: recordOf(before) ?? unrecordedRun(before) }), wall);
}

const oneTask: ServiceSpec["mode"] = {
  case: "replicatedJob",
  value: create(ReplicatedJobSchema, { maxConcurrent: 1n, totalCompletions: 1n }),
};

export function withNewRun(service: Service, view: Reader, wall: number, tickMs?: number): Service {
  const next = nextIteration(service, service, view, wall);
  const { spec } = service;
  if (!spec || (!scheduleOf(spec) && !hasNoReplicas(spec))) return next;
  const run = unrecordedRun(hasNoReplicas(spec) ? { ...next, spec: { ...spec, mode: oneTask } } : next);
  return withRuns(next, { current: { ...run, tickMs } });
}

function storedJob(tx: Transaction, id: string): Service {
  const service = tx.get("service", id);
  if (!service) throw notFound(`service ${id} not found`);
  if (!isJob(service)) throw invalid(`service ${nameOf(service)} is not a job`);
  return service;
}

export function runJob(tx: Transaction, id: string, wall: number): void {
  const service = storedJob(tx, id);
  const name = nameOf(service);
  if (isRunActive(currentRun(service, jobFactsOf(service, tx)))) {
    throw conflict(`job ${name} has an active run; wait for it, or end it with skein job stop ${name}`);
  }
  // The run makes up for the ticks that were skipped.
  const ticks = service.jobRuns?.ticks && { ...service.jobRuns.ticks, skipReason: "" };
  tx.update("service", withRuns(withNewRun(service, tx, wall), { ticks }));
}

export function stopJob(tx: Transaction, id: string): void {
  const service = storedJob(tx, id);
  const run = currentRun(service, jobFactsOf(service, tx));
  if (!isRunActive(run)) throw conflict(`job ${nameOf(service)} has no active run`);
  tx.update("service", withRuns(service, { current: { ...run, state: STOPPING, reason: "stopped on request" } }));
}

/** Keeps active runs from creating tasks after a restore from a backup. They may have ended long ago. */
export function doubtRuns(tx: Transaction): void {
  const reason = "interrupted by a restore of the managers";
  for (const service of tx.all("service")) {
    const run = recordOf(service);
    if (run?.state === ACTIVE) tx.update("service", withRuns(service, { current: { ...run, restored: true, reason } }));
  }
}

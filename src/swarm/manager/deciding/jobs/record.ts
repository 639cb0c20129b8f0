/** Reads a job's schedule and the record of its run. This module is pure. */
import { create } from "@bufbuild/protobuf";
import {
  type JobRun,
  JobRun_State,
  type JobRuns,
  JobRunsSchema,
  type Service,
  type Task,
} from "#proto/docker/swarmkit/objects_pb.js";
import type { ServiceSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { memoize } from "../../../../base/collections/memo.ts";
import { labelValue } from "../../../../base/labels/values.ts";
import type { CronSchedule } from "../../../../base/time/cron.ts";
import { accessOf } from "../../../volumes/access.ts";
import { isJob } from "../../common/tasks.ts";

export const SCHEDULE_LABEL = "skein.schedule";

const parsedLabel = memoize((spec: ServiceSpec) => labelValue(spec.annotations?.labels, SCHEDULE_LABEL));

export const scheduleOf = (spec: ServiceSpec | undefined): CronSchedule | "manual" | undefined =>
  spec && isJob({ spec }) ? parsedLabel(spec) : undefined;

/** Whether a change between these specs neither starts nor stops a run. */
export const keepsRun = (before: ServiceSpec | undefined, after: ServiceSpec | undefined): boolean =>
  scheduleOf(before) !== undefined || scheduleOf(after) !== undefined;

export const hasNoReplicas = (spec: ServiceSpec | undefined): boolean =>
  spec?.mode.case === "replicatedJob" && spec.mode.value.totalCompletions === 0n;

/** The cron schedule in force, if any. A restore job never has one, even if an older manager has accepted the label. */
export function cronOf({ spec }: Service): CronSchedule | undefined {
  const schedule = scheduleOf(spec);
  return schedule === "manual" || hasNoReplicas(spec) || accessOf(spec?.annotations) === "replace"
    ? undefined
    : schedule;
}

export const iterationOf = ({ jobStatus }: Service): bigint => jobStatus?.jobIteration?.index ?? 0n;

export const isOfCurrentRun = (task: Task, service: Service): boolean =>
  (task.jobIteration?.index ?? 0n) === iterationOf(service);

export function recordOf(service: Service): JobRun | undefined {
  const run = service.jobRuns?.current;
  return run?.iteration === iterationOf(service) ? run : undefined;
}

export const isRunActive = ({ state }: JobRun): boolean =>
  state === JobRun_State.ACTIVE || state === JobRun_State.STOPPING;

/**
 * The service with the spec that its active run began with. Published ports are allocated to the service, so they are
 * current.
 */
export function asRun(service: Service): Service {
  const run = recordOf(service);
  if (!run?.spec) return service;
  return { ...service, spec: { ...run.spec, endpoint: service.spec?.endpoint }, specVersion: run.specVersion };
}

/** The specs from which a service may still create tasks. */
export const specsInUse = (service: Service): ServiceSpec[] =>
  [service.spec, recordOf(service)?.spec].filter((spec) => spec !== undefined);

export const withRuns = (service: Service, change: Partial<JobRuns>): Service => ({
  ...service,
  jobRuns: { ...(service.jobRuns ?? create(JobRunsSchema)), ...change },
});

export const INTERRUPTED_BY_UPDATE = "interrupted by an update of the job";

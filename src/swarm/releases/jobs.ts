/** Tells a stack's jobs from its servers, and which of them a rollback has withdrawn. It only reads the swarm. */
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import { RestartPolicy_RestartCondition } from "#proto/docker/swarmkit/types_pb.js";
import { scheduleOf } from "../manager/deciding/jobs/record.ts";
import { isFinishedScript } from "../manager/deciding/plan/tasks/one-shot.ts";
import { isJob } from "../manager/common/tasks.ts";
import { containerOf } from "../specs/image-pin.ts";
import { prerequisitesOf } from "../specs/start-order.ts";
import { nameOf } from "../status/names.ts";
import type { ControlApi } from "../types.ts";
import { servicesOfStack } from "./history.ts";
import { type ReleaseRecord, savedSpec } from "./records.ts";

/** A migration that could not become a job is a service that others wait for, and that runs once. */
export function jobNames(
  control: ControlApi,
  services: readonly Service[],
  releases: readonly ReleaseRecord[],
): Set<string> {
  // A rollback removes the waits from the present specs.
  const saved = releases.flatMap((release) => release.services ?? []).map(savedSpec);
  const awaited = new Set([...services.map(({ spec }) => spec), ...saved].flatMap(prerequisitesOf));
  const runsOnce = ({ id, spec }: Service) =>
    (spec?.task?.restart?.condition === RestartPolicy_RestartCondition.NONE &&
      !containerOf(spec.task)?.healthcheck &&
      !spec.endpoint?.ports.length) ||
    control.tasks().some((task) => task.serviceId === id && (task.oneShot || isFinishedScript(task)));
  return new Set(services.filter((it) => isJob(it) || (awaited.has(nameOf(it)) && runsOnce(it))).map(nameOf));
}

/** After a rollback, the jobs without a schedule still have the specs of the deploy that it has undone. */
export function withdrawnJobs(control: ControlApi, stack: string, releases: readonly ReleaseRecord[]): string[] {
  if (!releases.at(-1)?.restores) return [];
  const services = servicesOfStack(control, stack);
  const jobs = jobNames(control, services, releases);
  return services.flatMap((service) => (jobs.has(nameOf(service)) && !scheduleOf(service.spec) ? nameOf(service) : []));
}

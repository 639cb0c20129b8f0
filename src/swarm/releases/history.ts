/** Adds releases to a stack's history, and decides which of them a rollback restores by default. */
import { JobRun_State, type Service, type Task } from "#proto/docker/swarmkit/objects_pb.js";
import type { ServiceSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { MAX_SECRET_BYTES } from "../manager/serving/control/dependencies.ts";
import { hasNoReplicas, isOfCurrentRun, iterationOf, recordOf } from "../manager/deciding/jobs/record.ts";
import { isJob } from "../manager/common/tasks.ts";
import { stackOf } from "../specs/start-order.ts";
import { nameOf } from "../status/names.ts";
import type { ControlApi } from "../types.ts";
import {
  encodeRelease,
  encodeSavedSpec,
  type ReleaseRecord,
  releaseRecordName,
  type SavedService,
  storedReleases,
} from "./records.ts";

export const RESTORABLE_RELEASES = 10;
const LISTED_RELEASES = 50;

export const servicesOfStack = (control: Pick<ControlApi, "services">, stack: string): Service[] =>
  control
    .services()
    .filter(({ spec }) => stackOf(spec) === stack)
    .sort((first, second) => (nameOf(first) < nameOf(second) ? -1 : 1));

/** The number of a job's latest run, if it has had one. A run that has only waited does not count. */
export function latestRunNumber(service: Service, tasks: readonly Task[]): number | undefined {
  const run = recordOf(service);
  const hasRun = run ? run.state !== JobRun_State.NONE : !hasNoReplicas(service.spec);
  const hasStarted = (task: Task) =>
    task.serviceId === service.id && isOfCurrentRun(task, service) && task.nodeId !== "";
  const hasOnlyWaited = service.startHold !== "" || (run?.state === JobRun_State.STOPPED && !tasks.some(hasStarted));
  const number = Number(iterationOf(service)) - (hasOnlyWaited ? 1 : 0);
  return isJob(service) && hasRun && number >= 0 ? number : undefined;
}

export function withNetworkTargets(spec: ServiceSpec, replace: (target: string) => string | undefined): ServiceSpec {
  const replaced = (networks: ServiceSpec["networks"]) =>
    networks.map((network) => ({ ...network, target: replace(network.target) ?? network.target }));
  return {
    ...spec,
    networks: replaced(spec.networks),
    task: spec.task && { ...spec.task, networks: replaced(spec.task.networks) },
  };
}

/** Networks are saved by name, because one that was pruned and created again serves as well. */
export const saveServices = (control: ControlApi, stack: string): SavedService[] =>
  servicesOfStack(control, stack).flatMap((service) => {
    if (!service.spec) return [];
    const spec = withNetworkTargets(service.spec, (id) => control.network(id)?.spec?.annotations?.name);
    return { spec: encodeSavedSpec(spec), ...(isJob(service) && { run: Number(iterationOf(service)) }) };
  });

export const wasRolledBack = ({ number }: ReleaseRecord, releases: readonly ReleaseRecord[]): boolean =>
  releases.some(
    (later) => later.restores && later.result !== "failed" && later.restores.number < number && number < later.number,
  );

/** The last good release before the present one that was not rolled back. A full rollback counts as its target. */
export function defaultRollbackTarget(releases: readonly ReleaseRecord[]): ReleaseRecord | undefined {
  let present = releases.at(-1)?.number ?? 0;
  for (const { number, restores, result } of releases.toReversed())
    if (number === present && restores && !restores.isPartial && result === "ready") present = restores.number;
  return releases.findLast(
    (release) => release.number < present && release.result === "ready" && !wasRolledBack(release, releases),
  );
}

/** A release whose specs are too large is listed, but cannot be restored. */
export async function storeRelease(control: ControlApi, stack: string, release: ReleaseRecord): Promise<void> {
  const whole = encodeRelease(release);
  const data = whole.length < MAX_SECRET_BYTES ? whole : encodeRelease({ ...release, services: undefined });
  await control.putInternalSecret(releaseRecordName(stack, release.number), data);
}

/** Drops what is too old. However many deploys fail in a row, the last good release stays restorable. */
export async function trimReleases(control: ControlApi, stack: string): Promise<void> {
  const releases = storedReleases(control, stack);
  const lastGood = defaultRollbackTarget(releases);
  for (const [age, release] of releases.toReversed().entries()) {
    if (age < RESTORABLE_RELEASES || release === lastGood) continue;
    if (age >= LISTED_RELEASES) await control.putInternalSecret(releaseRecordName(stack, release.number), undefined);
    else if (release.services) await storeRelease(control, stack, { ...release, services: undefined });
  }
}

/** The warnings about a service's creation or update. Its response and its preview share them. */
import { isDeepStrictEqual } from "node:util";
import type { Service, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import type { ServiceSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { STACK_LABEL } from "../../base/policy/identity.ts";
import { httpsWarnings } from "../../swarm/https/warnings.ts";
import { noRunWarnings, scheduleWarnings } from "../../swarm/manager/deciding/jobs/check.ts";
import { scheduleOf } from "../../swarm/manager/deciding/jobs/record.ts";
import { skippedVersionWarnings } from "../../swarm/manager/deciding/plan/rollouts/rollback-target.ts";
import { contentChanges } from "../../swarm/manager/serving/control/versions.ts";
import { liftedPolicy, missingCallers } from "../../swarm/policy/warnings.ts";
import { nameOf, stoppedText } from "../../swarm/status/names.ts";
import { versionOf } from "../../swarm/store/objects.ts";
import type { ControlApi } from "../../swarm/types.ts";
import { dataWarnings } from "../../swarm/volumes/pin-warnings.ts";
import { startFirstWarnings } from "../../swarm/volumes/start-first-warning.ts";
import { blockedUpdateWarnings } from "./blocked-update.ts";

/** `others` are the specs that are written with this one. */
function callerWarnings(control: ControlApi, spec: ServiceSpec | undefined, others: readonly ServiceSpec[]): string[] {
  const [alone = []] = missingCallers([{ spec }], control);
  if (alone.length === 0) return [];
  return missingCallers([{ spec }, ...others.map((other) => ({ spec: other }))], control)[0] ?? [];
}

export const creationWarnings = (control: ControlApi, spec: ServiceSpec, others: readonly ServiceSpec[] = []) => [
  ...callerWarnings(control, spec, others),
  ...noRunWarnings(undefined, spec),
];

/** Every deploy of a stack updates its scheduled jobs. Only an update that forces or scales one suggests a wish to run it. */
const isRedeployedSchedule = (before: Service["spec"], after: Service["spec"]): boolean =>
  [before, after].every((spec) => scheduleOf(spec) !== undefined) &&
  before?.task?.forceUpdate === after?.task?.forceUpdate &&
  isDeepStrictEqual(before?.mode, after?.mode) &&
  before?.annotations?.labels[STACK_LABEL] !== undefined;

/** Call it before the update. A rollback ignores `requested`. */
export function specChangeWarnings(
  control: ControlApi,
  service: Service,
  requested: ServiceSpec,
  isRollback: boolean,
  others: readonly ServiceSpec[] = [],
) {
  const spec = isRollback ? service.previousSpec : requested;
  return [
    ...contentChanges(service.spec, spec, control),
    ...startFirstWarnings(service, requested, isRollback, control),
    ...blockedUpdateWarnings(service, versionOf(service), requested, isRollback, control),
    ...callerWarnings(control, spec, others),
    ...[liftedPolicy(service.spec, spec) ?? []].flat(),
    ...(isRollback ? skippedVersionWarnings(service) : []),
    ...scheduleWarnings(spec),
    ...(isRedeployedSchedule(service.spec, spec) && !isRollback ? [] : noRunWarnings(service.spec, spec)),
    ...(service.stopped ? [`${nameOf(service)} gets no running task, because ${stoppedText}`] : []),
  ];
}

interface BeforeWrite {
  readonly service?: Service;
  readonly pins: readonly VolumePin[];
}

/** Call it once `service` is stored, in the swarm or in a draft. */
export const storedServiceWarnings = (control: ControlApi, before: BeforeWrite, service: Service): string[] => [
  ...dataWarnings(before, service, control),
  ...control.writerWarnings(before.service, service),
  ...httpsWarnings(service, control, before.service),
];

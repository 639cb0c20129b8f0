/**
 * The stored record of a service's rollout (`Service.rollout`): how to read it, and what a deploy does to it.
 * docs/reference/releases.md has the rules. This module is pure.
 *
 *     event                                                 change
 *     a deploy or a rollback changes what runs, or where    a new rollout, with `batch` and `started` unless `passed`
 *     any deploy or rollback                                no `update`
 *     a plan finds an outdated slot                         `update`
 *     the update waits for `skein.after`                    `heldBack`, until a slot gets the spec
 *     a working slot gets its turn during the trial         it joins `batch`
 *     a new task starts, and runs                           its data joins `started`; `begun`
 *     it outlasts the trial, or the update completes        `passed`; no `batch` and no `started`
 *     the update pauses                                     `failed`
 *     the update pauses or completes                        no `update`
 */
import { isDeepStrictEqual } from "node:util";
import { create } from "@bufbuild/protobuf";
import { type Rollout, RolloutSchema, type Service } from "#proto/docker/swarmkit/objects_pb.js";
import type { ServiceSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { UpdateConfig_FailureAction } from "#proto/docker/swarmkit/types_pb.js";
import { labelValue } from "../../../../base/labels/values.ts";
import type { Reader } from "../../../store/memory.ts";
import { durationMs, UPDATE_MONITOR_MS } from "../../common/defaults.ts";
import { isDesiredRunning, isJob } from "../../common/tasks.ts";
import { isSameEndpointSpec, specVersionKey, taskVersionKey } from "./revision.ts";
import { isRolledBack, isUpdateCompleted, isUpdatePaused, isUpdateWaiting } from "./update-status.ts";

const MAX_TRIAL_MS = 60_000;

/** How long a new task must stay RUNNING to pass the trial. */
export const trialMs = ({ spec }: Service): number =>
  Math.min(durationMs(spec?.update?.monitor, UPDATE_MONITOR_MS), MAX_TRIAL_MS);

/** The service's record, unless a leader of an earlier release has planned the service or changed its spec since. */
export const storedRollout = ({ rollout, proofs, specVersion }: Service): Rollout | undefined =>
  !proofs && rollout?.specVersion === (specVersion?.index ?? 0n) ? rollout : undefined;

export const passed = (rollout: Rollout): Rollout => ({ ...rollout, passed: true, batch: [], started: [] });

/** The service's record, with what its update's status adds. */
export function rolloutOf(service: Service): Rollout {
  if (!service.rollout || isJob(service))
    return create(RolloutSchema, { specVersion: service.specVersion?.index, passed: true });
  const rollout = isUpdateWaiting(service) ? { ...service.rollout, heldBack: true } : service.rollout;
  if (rollout.passed) return rollout;
  if (isUpdateCompleted(service)) return passed(rollout);
  return isUpdatePaused(service) && !rollout.failed ? { ...rollout, failed: true } : rollout;
}

export const hasTrials = ({ spec }: Pick<Service, "spec">): boolean =>
  labelValue(spec?.annotations?.labels, "skein.update.trial") === "true";

/** Whether the rules for the batch, for broken slots and for unreached slots apply to the service's update. */
export const isGuarded = (service: Service): boolean =>
  hasTrials(service) &&
  !isRolledBack(service) &&
  service.spec?.update?.failureAction !== UpdateConfig_FailureAction.CONTINUE;

/** Whether the rollout is limited to its batch, and the other slots keep their version. */
export const isOnTrial = ({ service, rollout }: { readonly service: Service; readonly rollout: Rollout }): boolean =>
  !rollout.passed && isGuarded(service);

/** Whether a deploy changes neither what tasks run, nor where. */
export const continuesRollout = (spec: ServiceSpec | undefined, next: ServiceSpec): boolean =>
  specVersionKey(spec) === specVersionKey(next) &&
  isSameEndpointSpec(spec?.endpoint, next.endpoint) &&
  isDeepStrictEqual(placementOf(spec), placementOf(next));

function placementOf(spec: ServiceSpec | undefined) {
  const { constraints = [], preferences = [], maxReplicas = 0n } = spec?.task?.placement ?? {};
  return [constraints.toSorted(), preferences, maxReplicas];
}

/** Begins the rollout of `specVersion`. It inherits the batch and the started data from one that has not passed. */
export function nextRollout(specVersion: bigint, last?: Rollout, firstVersion = specVersion): Rollout {
  if (!last || last.passed) return create(RolloutSchema, { specVersion, firstVersion });
  return { ...continuedRollout(specVersion, last), begun: false, failed: false, heldBack: false };
}

/** Each spec has an update of its own, also if it continues the rollout. */
export const continuedRollout = (specVersion: bigint, last: Rollout): Rollout => ({
  ...last,
  specVersion,
  update: undefined,
});

/** The fields of the service that hold its rollout once `next` is deployed as `specVersion`. */
export function rolloutAfterDeploy(service: Service, next: ServiceSpec, specVersion: bigint, view: Reader) {
  const last = rolloutOf(service);
  const continues = continuesRollout(service.spec, next);
  const staysPaused =
    continues && isOnTrial({ service, rollout: last }) && isUpdatePaused(service) && onlyScales(service, next, view);
  return {
    proofs: undefined,
    rollout: isJob(service)
      ? undefined
      : continues
        ? continuedRollout(specVersion, last)
        : nextRollout(specVersion, last),
    updateStatus: staysPaused ? service.updateStatus : undefined,
  };
}

const replicasIn = (spec: ServiceSpec | undefined): bigint =>
  spec?.mode.case === "replicated" ? spec.mode.value.replicas : 0n;

/** The settings with which an operator may force a failed release through. */
const toleranceOf = (spec: ServiceSpec | undefined) => [
  hasTrials({ spec }),
  spec?.update?.failureAction ?? 0,
  spec?.update?.maxFailureRatio ?? 0,
];

/**
 * Whether `next` scales a service that still has an earlier version. That resumes no failed release: scaling down
 * removes the failed batch, and the update would then take down the working slots that remain.
 */
function onlyScales(service: Service, next: ServiceSpec, view: Reader): boolean {
  if (replicasIn(next) === 0n || replicasIn(next) === replicasIn(service.spec)) return false;
  const key = specVersionKey(next);
  return (
    isDeepStrictEqual(toleranceOf(service.spec), toleranceOf(next)) &&
    view.tasksOfService(service.id).some((task) => isDesiredRunning(task) && taskVersionKey(service, task) !== key)
  );
}

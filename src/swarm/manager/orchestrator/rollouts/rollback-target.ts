/**
 * Chooses the spec that a rollback restores (`Service.previousSpec`, the "target"). A deploy does not replace a working
 * target with a version that is unproven (see `proof.ts`), and records that version as skipped. This module is pure.
 */
import { create } from "@bufbuild/protobuf";
import { type Service, SkippedVersionsSchema } from "#proto/docker/swarmkit/objects_pb.js";
import type { ServiceSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import type { Reader } from "../../../store/memory.ts";
import { storageName } from "../../../volumes/storage.ts";
import { isDesiredRunning, isJob, isRefused, stateOf } from "../../tasks.ts";
import { tasksKeptWithData } from "../updates/excluded-data.ts";
import { awaitsPrerequisites } from "../updates/prerequisites.ts";
import { isVersionProven, specVersionKey, taskVersionKey } from "./proof.ts";
import { isDirty, isOfVersion } from "../tasks/task.ts";
import { unprovenStarts } from "./unproven-starts.ts";
import { isUpdatePaused, isUpdateUnderWay, type ServiceEdit } from "../updates/update-status.ts";

const MAX_NAMED_SOURCES = 5;

/** The fields that change when `next` replaces the service's spec. */
export function rollbackTargetAfter(service: Service, next: ServiceSpec, view: Reader): Partial<Service> {
  const { spec, specVersion, previousSpec, previousSpecVersion, skipped } = service;
  if (isHeldBack(service, view)) return {};
  if (!isWorseThanTarget(service, view)) {
    return { previousSpec: spec, previousSpecVersion: specVersion, skipped: undefined };
  }
  const key = specVersionKey(spec);
  const written = unprovenStarts(service, view.tasksOfService(service.id)).flatMap(({ sources }) => sources);
  const mayBeProven = key !== specVersionKey(next) && !isVersionProven(service) && stillRuns(service, key, view);
  return {
    previousSpec: next === previousSpec ? previousSpec : withEnoughReplicas(previousSpec, spec),
    previousSpecVersion,
    skipped: {
      ...(skipped ?? create(SkippedVersionsSchema)),
      ...(mayBeProven && { spec, specVersion }),
      sources: [...new Set([...(skipped?.sources ?? []), ...written])].slice(0, MAX_NAMED_SOURCES),
    },
  };
}

/**
 * Raises the target's replica count to that of the skipped spec. Docker would roll back to the skipped spec, and the
 * older target may have far fewer replicas.
 */
function withEnoughReplicas(target: ServiceSpec | undefined, skipped: ServiceSpec | undefined) {
  if (target?.mode.case !== "replicated" || skipped?.mode.case !== "replicated") return target;
  return skipped.mode.value.replicas > target.mode.value.replicas ? { ...target, mode: skipped.mode } : target;
}

/**
 * Whether the current spec is still waiting to be rolled out, and so must not become the target. A rollback would
 * bypass its `skein.after`, and a spec that excludes the data's node could not repair a failed release.
 */
function isHeldBack(service: Service, view: Reader): boolean {
  const awaitsData =
    tasksKeptWithData(service, view).length > 0 &&
    !view.tasksOfService(service.id).some((task) => isDesiredRunning(task) && isOfVersion(service, task));
  return awaitsData || awaitsPrerequisites(service, view);
}

const stillRuns = (service: Service, key: string, view: Reader): boolean =>
  view
    .tasksOfService(service.id)
    .some(
      (task) => isDesiredRunning(task) && stateOf(task) === TaskState.RUNNING && taskVersionKey(service, task) === key,
    );

function isWorseThanTarget(service: Service, view: Reader): boolean {
  if (isJob(service) || !service.previousSpec) return false;
  const target = specVersionKey(service.previousSpec);
  if (isVersionProven(service, target)) return !isVersionProven(service) || hasFoundNoNode(service, view);
  // The target has had no time for its proof, but this version has failed.
  const hasFailed = isUpdatePaused(service) && !isVersionProven(service) && target !== specVersionKey(service.spec);
  return hasFailed && stillRuns(service, target, view);
}

/**
 * Whether no updated task has found a node. A mistyped constraint leaves the version proven, but useless as a target.
 */
function hasFoundNoNode(service: Service, view: Reader): boolean {
  if (!isUpdateUnderWay(service)) return false;
  const updated = view
    .tasksOfService(service.id)
    .filter((task) => isDesiredRunning(task) && !isDirty(service, task, view.get("node", task.nodeId)));
  return updated.length > 0 && updated.every(isRefused);
}

/** A version that was replaced before its proof becomes the target once its remaining tasks have proven it. */
export function promotedTarget(service: Service): ServiceEdit | undefined {
  const { spec, specVersion } = service.skipped ?? {};
  if (!spec || !specVersion || specVersion.index <= (service.previousSpecVersion?.index ?? specVersion.index)) {
    return undefined;
  }
  const key = specVersionKey(spec);
  if (key === specVersionKey(service.spec) || !isVersionProven(service, key)) return undefined;
  return (latest) => ({ ...latest, previousSpec: spec, previousSpecVersion: specVersion, skipped: undefined });
}

/** What a rollback of this service has to report. */
export function skippedVersionWarnings({ skipped }: Service): string[] {
  if (!skipped?.sources.length) return [];
  const storage = skipped.sources.map(storageName).join(", ");
  return [`the rollback skips an unproven version that ran on ${storage} and may have changed the data`];
}

/**
 * Chooses the spec that a rollback restores (`Service.previousSpec`, the "target"), and restores it. This module is
 * pure.
 */
import { create } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { type Service, SkippedVersionsSchema } from "#proto/docker/swarmkit/objects_pb.js";
import type { ServiceSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { UpdateStatus_UpdateState, UpdateStatusSchema } from "#proto/docker/swarmkit/types_pb.js";
import { withPasswordOf } from "../../../../specs/site-password.ts";
import type { Reader } from "../../../../store/memory.ts";
import { versionOf } from "../../../../store/objects.ts";
import { storageName } from "../../../../volumes/storage.ts";
import { isDesiredRunning } from "../../../common/tasks.ts";
import { isOfVersion } from "../tasks/task.ts";
import { awaitsPrerequisites } from "../updates/prerequisites.ts";
import { withCarriedSettings } from "./carried-settings.ts";
import { continuesRollout, hasTrials, nextRollout, rolloutOf, continuedRollout } from "../../records/rollout.ts";
import type { SlotVolumes } from "../slot-volumes.ts";

const MAX_NAMED_SOURCES = 5;

/** The fields that change when `next` replaces the service's spec. */
export function rollbackTargetAfter(
  service: Service,
  next: ServiceSpec,
  volumes: SlotVolumes,
  view: Reader,
): Partial<Service> {
  const { spec, specVersion, previousSpec, previousSpecVersion, skipped } = service;
  if (isHeldBack(service, volumes, view)) return {};
  const { passed, begun, failed, started } = rolloutOf(service);
  const continues = continuesRollout(spec, next);
  // A release that has not passed becomes the target only if it has run without a failure, and another one follows it.
  if (passed || (begun && !failed && !continues) || !previousSpec || !hasTrials(service)) {
    return { previousSpec: spec, previousSpecVersion: specVersion, skipped: undefined };
  }
  const written = started.filter((start) => start.specVersion > (previousSpecVersion?.index ?? 0n));
  const sources = new Set([...(skipped?.sources ?? []), ...written.map(({ source }) => source)]);
  // A rollback of the release that closed a port reopens it, also after that release was scaled or deployed again.
  const target = withCarriedSettings(previousSpec, spec, continues ? previousSpec : next);
  return {
    previousSpec: next === previousSpec ? previousSpec : target,
    previousSpecVersion,
    skipped: continues ? skipped : create(SkippedVersionsSchema, { sources: [...sources].slice(0, MAX_NAMED_SOURCES) }),
  };
}

/**
 * Whether the current spec is still waiting to be rolled out, and so must not become the target. A rollback would
 * bypass its `skein.after`, and a spec that excludes the data's node could not repair a failed release.
 */
function isHeldBack(service: Service, volumes: SlotVolumes, view: Reader): boolean {
  const tasks = view.tasksOfService(service.id).filter(isDesiredRunning);
  const awaitsData = tasks.some((task) => volumes.dataWait(task)) && !tasks.some((task) => isOfVersion(service, task));
  return awaitsData || rolloutOf(service).heldBack || awaitsPrerequisites(service, view);
}

/** The service with its target as the spec. */
export function rolledBack(service: Service, message: string, wall: number): Service {
  const left = service.specVersion?.index ?? 0n;
  const state = UpdateStatus_UpdateState.ROLLBACK_STARTED;
  const startedAt = timestampFromMs(wall);
  const specVersion = service.previousSpecVersion?.index ?? 0n;
  const last = rolloutOf(service);
  const staysPassed = last.passed && service.previousSpec && continuesRollout(service.spec, service.previousSpec);
  return {
    ...service,
    // The tasks of the version with the password serve until they are replaced.
    spec: service.previousSpec && withPasswordOf(service.spec, service.previousSpec),
    specVersion: service.previousSpecVersion,
    previousSpec: undefined,
    previousSpecVersion: undefined,
    skipped: undefined,
    proofs: undefined,
    rollout: staysPassed ? continuedRollout(specVersion, last) : nextRollout(specVersion, last, left + 1n),
    updateStatus: create(UpdateStatusSchema, { state, message, startedAt, rolledBackOn: versionOf(service) }),
  };
}

/** What a rollback of this service has to report. */
export function skippedVersionWarnings({ skipped }: Service): string[] {
  if (!skipped) return [];
  if (skipped.sources.length === 0)
    return ["the rollback skips a release that had not passed its trial; deploy its changes again if you need them"];
  const storage = skipped.sources.map(storageName).join(", ");
  return [`the rollback skips a release that ran on ${storage} and may have changed the data`];
}

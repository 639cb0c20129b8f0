/**
 * Computes `Service.proofs`: which versions of a service have run for long enough to be trusted, and which keep
 * crashing. Other modules read only the stored result, through `proof.ts`. This module is pure.
 */
import { create, equals } from "@bufbuild/protobuf";
import {
  type ServiceProofs,
  ServiceProofsSchema,
  type Task,
  type VersionProof,
  VersionProofSchema,
} from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { maxOf } from "../../../../base/collections/list.ts";
import { isDesiredRunning, stateOf } from "../../tasks.ts";
import { isUp } from "../slots/causes.ts";
import { crashStreak, REPEATED_CRASHES, recoveryMs } from "../tasks/crashes.ts";
import { hasWorkedFor, type OrchestratorInputs, stateSince } from "../inputs.ts";
import { mayComplete } from "../tasks/one-shot.ts";
import { ESTABLISHED_MS, findProof, proofPeriodMs, specVersionKey, taskVersionKey } from "./proof.ts";
import type { Slot } from "../slots/slot.ts";
import { startsToRemember } from "./unproven-starts.ts";
import { isUpdatePaused, isUpdateUnderWay } from "../updates/update-status.ts";

/** A slot's first crash after a longer run says little about the version: its host may have been rebooted. */
const EARLY_CRASH_MS = 60_000;

export interface ProofPlan {
  /** Undefined if the stored record is up to date. */
  readonly changed: ServiceProofs | undefined;
  /** The versions whose running time is being measured. The start of any other requires a new plan. */
  readonly runningVersions: ReadonlySet<string>;
}

export function planProofs(slots: readonly Slot[], world: OrchestratorInputs): ProofPlan {
  const { service } = world;
  const tasks = slots.flatMap((slot) => (slot.phase === "finished" ? slot.last : slot.tasks.filter(isDesiredRunning)));
  const byVersion = Map.groupBy(tasks, (task) => taskVersionKey(service, task));
  const runningVersions = new Set(
    byVersion.keys().filter((key) => byVersion.get(key)?.some((task) => isUp(task, world))),
  );

  const specs = [service.spec, service.previousSpec].flatMap((spec) => spec ?? []);
  const versions = [...new Set([...specs.map(specVersionKey), ...byVersion.keys()])]
    .sort()
    .map((key) => judgeVersion(key, byVersion.get(key) ?? [], runningVersions, world))
    .filter(({ passed, crashing }) => passed || crashing);
  const proofs = create(ServiceProofsSchema, { versions, unprovenStarts: startsToRemember(tasks, world) });
  const isStored = service.proofs ? equals(ServiceProofsSchema, service.proofs, proofs) : versions.length === 0;
  return { changed: isStored ? undefined : proofs, runningVersions };
}

function judgeVersion(
  key: string,
  tasks: readonly Task[],
  runningVersions: ReadonlySet<string>,
  world: OrchestratorInputs,
): VersionProof {
  const { service } = world;
  const known = findProof(service, key);
  // This is evaluated lazily, because it polls silent nodes, which an established version does not need.
  const hasRunFor = (ms: number) => hasAnyWorkedFor(tasks, ms, world);
  // Beside the running tasks of another version, an exit with status 0 is more likely a server that fails to start.
  const hasSucceeded = tasks.some(isSuccessfulOneShot) && runningVersions.values().every((other) => other === key);

  // A service without a record comes from Docker or from an earlier release of Skein.
  const isRollingOut = key === specVersionKey(service.spec) && (isUpdateUnderWay(service) || isUpdatePaused(service));
  const isInherited = !service.proofs && runningVersions.has(key) && !isRollingOut;

  const streaks = tasks
    .flatMap((task) => crashStreak(task, world) ?? [])
    .filter(({ count, ranMs }) => count >= REPEATED_CRASHES || ranMs < EARLY_CRASH_MS);
  const hasCrashed = known?.crashing || streaks.reduce((sum, { count }) => sum + count, 0) >= REPEATED_CRASHES;
  const runTimes = streaks.map(({ ranMs }) => ranMs);
  return create(VersionProofSchema, {
    key,
    passed: known?.passed || isInherited || hasSucceeded || hasRunFor(proofPeriodMs(service)),
    established: known?.established || hasRunFor(ESTABLISHED_MS),
    crashing: hasCrashed && !hasSucceeded && !hasRunFor(recoveryMs(maxOf(runTimes, 0))),
  });
}

const isSuccessfulOneShot = (task: Task): boolean =>
  stateOf(task) === TaskState.COMPLETE && mayComplete(task) && task.oneShot !== false;

/** Goes from the oldest task to the first that is too young, so that only one node is asked for an early heartbeat. */
function hasAnyWorkedFor(tasks: readonly Task[], ms: number, world: OrchestratorInputs): boolean {
  const running = tasks
    .filter((task) => isDesiredRunning(task) && isUp(task, world) && !task.status?.ending)
    .map((task) => ({ task, since: stateSince(task, world) }));
  for (const { task, since } of running.sort((a, b) => a.since - b.since)) {
    if (hasWorkedFor(task, ms, world)) return true;
    if (since + ms > world.now) break;
  }
  return false;
}

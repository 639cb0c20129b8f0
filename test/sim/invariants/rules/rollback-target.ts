/** Rule 5: the rollback target is the previous spec, unless that has not passed and cannot be trusted. */
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import { UpdateStatus_UpdateState } from "#proto/docker/swarmkit/types_pb.js";
import { prerequisiteOf } from "../../scenario/workload.ts";
import { type Invariant, isSameVersion, type Observer } from "../observer.ts";
import { isPaused, isRollingBack, mayBeSameRelease, releaseIn } from "../specs.ts";
import {
  continuesRollout,
  hasTrials,
  isCertainlyOnTrial,
  isOfRollout,
  MARGIN_MS,
  newTasksOf,
  passedAt,
  statesOfRollout,
} from "../trials.ts";

/** A spec that waits for `skein.after` or for its data is no target either; `versionsAreInOrder` checks that. */
function mayBeHeldBack(swarm: Observer, service: Service): boolean {
  const { name, definition } = swarm.intentOf(service);
  return prerequisiteOf(name, definition) !== undefined || Boolean(definition.stay && definition.constraint);
}

/** Why the deploy of `next` must leave the target unchanged, if it certainly must. */
function reasonToSkip(swarm: Observer, service: Service, next: Service): string | undefined {
  if (!hasTrials(swarm, next) || !isCertainlyOnTrial(swarm, service)) return undefined;
  if (continuesRollout(service, next)) return "is continued";
  if (statesOfRollout(swarm, service).some(isPaused)) return "has failed";
  const mayHaveBegun = newTasksOf(swarm, service).some((task) => Number.isFinite(swarm.timesOf(task).running));
  return mayHaveBegun ? undefined : "has never begun";
}

/** Why the spec must become the target, if it certainly must. */
function reasonToTake(swarm: Observer, service: Service, next: Service): string | undefined {
  if (mayBeHeldBack(swarm, service)) return undefined;
  if (!hasTrials(swarm, service) && !hasTrials(swarm, next)) return "is not subject to the rules";
  if (passedAt(swarm, service) <= swarm.now) return "has passed";
  const mayHaveFailed = statesOfRollout(swarm, service).some(
    (stored) => (stored.updateStatus?.state ?? 0) > UpdateStatus_UpdateState.UPDATING,
  );
  if (mayHaveFailed || mayBeSameRelease(service.spec?.task, next.spec?.task)) return undefined;
  if (swarm.intentOf(service).definition.onFailure === "continue") return undefined;
  const hasBegun = newTasksOf(swarm, service).some((task) => {
    const { running, ended, givenUp } = swarm.timesOf(task);
    const isSeen = running < swarm.now - MARGIN_MS && Math.min(ended, givenUp) > running + MARGIN_MS;
    return isOfRollout(swarm, task, service) && isSeen && swarm.isPrompt(running);
  });
  return hasBegun ? "has begun and not failed" : undefined;
}

const publishes = (spec: Service["spec"]): boolean => Boolean(spec?.endpoint?.ports.length);

export const theRollbackTargetHolds: Invariant = (swarm, fail) =>
  swarm.onService((service, old) => {
    if (!old?.previousSpec || isSameVersion(service, old) || isRollingBack(service)) return;
    const target = service.previousSpecVersion?.index;
    const release = releaseIn(old.spec?.task);
    for (const [label, value] of Object.entries(old.spec?.annotations?.labels ?? {})) {
      const protects =
        label.startsWith("skein.policy.") ||
        `${label}=${value}` === "skein.placement.stay=true" ||
        (label === "skein.publish.address" && publishes(service.previousSpec));
      if (protects && !mayBeHeldBack(swarm, old) && service.previousSpec?.annotations?.labels[label] !== value)
        fail(`a rollback would remove the label ${label} of the previous spec`);
    }
    const staysClosed =
      ![old.spec, service.spec].some(publishes) && !mayBeSameRelease(old.spec?.task, service.spec?.task);
    if (staysClosed && publishes(service.previousSpec) && !mayBeHeldBack(swarm, old))
      fail("a rollback would reopen a port that the previous spec has closed");
    const whySkipped = target !== old.previousSpecVersion?.index && reasonToSkip(swarm, old, service);
    if (whySkipped) fail(`${release} becomes the rollback target, although it has not passed and ${whySkipped}`);
    const whyTaken = target !== old.specVersion?.index && reasonToTake(swarm, old, service);
    if (whyTaken) fail(`${release} does not become the rollback target, although it ${whyTaken}`);
  });

/**
 * Decides when a slot's next task keeps an earlier version instead of getting the service's spec. There are three
 * reasons: the update waits for a pinned slot's data, it waits for `skein.after`, or the new version is unproven, which
 * means that it has not yet run for long enough (see `proof.ts`). This module is pure.
 */
import { create } from "@bufbuild/protobuf";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import type { TaskSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { PlacementSchema, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { memoize } from "../../../../base/collections/memo.ts";
import { containerOf } from "../../../specs/image-pin.ts";
import { prerequisitesOf } from "../../../specs/start-order.ts";
import { storageOf } from "../../../volumes/storage.ts";
import { dependenciesOf } from "../../dispatcher/assignments.ts";
import { wasRunning } from "../../scheduler/data-location.ts";
import { stays } from "../../scheduler/pins.ts";
import { isDesiredRunning, isGlobal, isJob, slotOf, stateOf } from "../../tasks.ts";
import { isOutdated, isToLeaveNode, updateObstacle } from "../slots/causes.ts";
import { isInCrashLoop } from "../tasks/crashes.ts";
import { isEligible } from "../slots/eligibility.ts";
import { constraintsWithData, isReleasedForUpdate } from "../updates/excluded-data.ts";
import { byDigest } from "../fetching/fetch-rules.ts";
import type { OrchestratorInputs } from "../inputs.ts";
import { awaitsProof, findProof, isVersionCrashing, isVersionProven, specVersionKey, taskVersionKey } from "./proof.ts";
import type { SlotHistory } from "../slots/slot.ts";
import { unprovenStarts } from "./unproven-starts.ts";
import { isUpdatePaused } from "../updates/update-status.ts";

interface EarlierVersion {
  readonly model: Task;
  readonly constraints: string[];
}

const constraintsIn = (spec: TaskSpec | undefined): string[] => spec?.placement?.constraints ?? [];

/**
 * Returns the new `task` with the slot's earlier version if that must be kept, and otherwise unchanged. The labels,
 * ports and networks are always the service's current ones.
 */
export function withEarlierVersion(
  task: Task,
  slot: SlotHistory,
  replaced: Task | undefined,
  world: OrchestratorInputs,
): Task {
  const awaited = (replaced && whileDataIsAwaited(replaced, world)) ?? whilePrerequisiteIsAwaited(slot, world);
  const earlier = awaited ?? (replaced && whileProofIsAwaited(replaced, world));
  // Refer to the image by digest, because its tag may point to the new version by now.
  const spec = earlier && (byDigest(earlier.model) ?? earlier.model).spec;
  if (!earlier || !spec) return task;
  const { model, constraints } = earlier;
  const placement = spec.placement ?? (constraints.length > 0 ? create(PlacementSchema) : undefined);
  const kept: Task = {
    ...task,
    spec: { ...spec, networks: task.spec?.networks ?? [], placement: placement && { ...placement, constraints } },
    specVersion: model.specVersion,
    keptVersion: true,
  };
  return awaited || taskVersionKey(world.service, kept) !== specVersionKey(world.service.spec) ? kept : task;
}

function whileDataIsAwaited(model: Task, world: OrchestratorInputs): EarlierVersion | undefined {
  const constraints = constraintsWithData(model, world);
  return constraints && { model, constraints };
}

const outdatedTasks = memoize((world: OrchestratorInputs): Task[] =>
  world.view.tasksOfService(world.service.id).filter((task) => isDesiredRunning(task) && isOutdated(task, world)),
);

/** The version to keep while the update waits for `skein.after`. An added replica takes it from another slot. */
function whilePrerequisiteIsAwaited(slot: SlotHistory, world: OrchestratorInputs): EarlierVersion | undefined {
  const { service } = world;
  if (isJob(service) || service.startHold !== "" || prerequisitesOf(service.spec).length === 0) return undefined;
  const own = slot.tasks.filter(isDesiredRunning);
  const model = own.length > 0 ? own.findLast((task) => isOutdated(task, world)) : outdatedTasks(world)[0];
  return model && updateObstacle(world) !== undefined ? { model, constraints: constraintsIn(model.spec) } : undefined;
}

function whileProofIsAwaited(model: Task, world: OrchestratorInputs): EarlierVersion | undefined {
  const { service } = world;
  if (!awaitsProof(service) || model.desiredState === TaskState.REMOVE) return undefined;
  if (taskVersionKey(service, model) === specVersionKey(service.spec)) return undefined;
  if (!isWorthKeeping(model, world) || !canRunAgain(model, world)) return undefined;
  // The earlier version would initialize the empty volume, perhaps in a format that the new one cannot open.
  if (!isUpdatePaused(service) && isReleasedForUpdate(model, world)) return undefined;
  const staysOnNode =
    isGlobal(service) ||
    stays(service) ||
    (isEligible(world.node(model.nodeId), service) && !isToLeaveNode(model, world));
  if (isOvertaken(model, staysOnNode ? model.nodeId : "", world)) return undefined;
  return { model, constraints: constraintsIn(service.spec?.task) };
}

function isWorthKeeping(task: Task, world: OrchestratorInputs): boolean {
  const { service } = world;
  const key = taskVersionKey(service, task);
  if (isInCrashLoop(task, world)) {
    // Repeated rejections show that the image, or something else that the version needs, is gone.
    if (stateOf(task) === TaskState.REJECTED) return false;
    // If both versions keep crashing, the one that has worked before is more likely to recover.
    return isVersionProven(service, key) || (isVersionCrashing(service) && findProof(service, key)?.passed === true);
  }
  if (task.keptVersion || findProof(service, key)?.passed) return true;
  // A version that has had no time for its proof is still better than one that has failed.
  return isUpdatePaused(service) && wasRunning(task) && !task.displaces;
}

function canRunAgain(task: Task, { service, view }: OrchestratorInputs): boolean {
  const spec = service.spec?.task;
  const { secrets, configs } = dependenciesOf(task.spec);
  const networks = new Set(spec?.networks.map(({ target }) => target));
  // The deploy found an image under this tag, and nothing shows that it is the one that the task ran.
  const mayBeRetagged =
    !byDigest(task) && containerOf(task.spec)?.image === containerOf(spec)?.image && byDigest({ ...task, spec });
  return (
    !mayBeRetagged &&
    secrets.every((id) => view.get("secret", id)) &&
    configs.every((id) => view.get("config", id)) &&
    (task.spec?.networks ?? []).every(({ target }) => networks.has(target))
  );
}

const knownStarts = memoize(({ service, view }: OrchestratorInputs) =>
  unprovenStarts(service, view.tasksOfService(service.id)),
);

/** Whether a later version has started in the task's slot, or on its data. An empty `nodeId` stands for any node. */
function isOvertaken(task: Task, nodeId: string, world: OrchestratorInputs): boolean {
  const key = taskVersionKey(world.service, task);
  return knownStarts(world).some((start) => {
    if (start.key === key || start.specVersion < (task.specVersion?.index ?? 0n)) return false;
    const mayBeSameNode = nodeId === "" || nodeId === start.nodeId;
    return (
      start.slot === slotOf(task) ||
      storageOf(task).some(
        ({ source, isLocalVolume }) => start.sources.includes(source) && (mayBeSameNode || !isLocalVolume),
      )
    );
  });
}

/**
 * Whether a task that keeps an earlier version must not start after all, because the unproven new version has meanwhile
 * run on its data and may have migrated it.
 */
export function isKeptTooLate(task: Task, world: OrchestratorInputs): boolean {
  if (!task.keptVersion || task.nodeId === "" || stateOf(task) >= TaskState.STARTING) return false;
  if (!awaitsProof(world.service) || constraintsWithData(task, world)) return false;
  return isOvertaken(task, task.nodeId, world) && updateObstacle(world) === undefined;
}

/**
 * Decides when a slot's next task keeps an earlier version instead of getting the service's spec. There are three
 * reasons: the update waits for a pinned slot's data, it waits for `skein.after`, or the rollout has not passed its
 * trial. This module is pure.
 */
import { isDeepStrictEqual } from "node:util";
import { create } from "@bufbuild/protobuf";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import type { EndpointSpec, TaskSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { PlacementSchema, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { memoize } from "../../../../../base/collections/memo.ts";
import { publishLabels } from "../../../../../base/net/publish-labels.ts";
import { containerOf } from "../../../../specs/image-pin.ts";
import { prerequisitesOf } from "../../../../specs/start-order.ts";
import { withTargetPortsOf } from "../../allocator/plan.ts";
import { stays } from "../../records/pinned.ts";
import {
  isDesiredRunning,
  isGlobal,
  isJob,
  isOnNode,
  stateOf,
  runTimeMs,
  wasRunning,
  dependenciesOf,
} from "../../../common/tasks.ts";
import { isOutdated, isToLeaveNode, updateObstacle } from "../slots/causes.ts";
import { isEligible } from "../../records/eligibility.ts";
import { byDigest } from "../fetching/fetch-rules.ts";
import type { OrchestratorInputs } from "../inputs.ts";
import type { SlotHistory } from "../slots/slot.ts";
import { isRollingBack, isUpdatePaused } from "../../records/update-status.ts";
import { hasExitedByItself } from "../../records/restarts.ts";
import { isOnTrial } from "../../records/rollout.ts";
import { isOvertaken, startsOf, withStarts } from "./started-data.ts";
import { specVersionKey, taskVersionKey } from "../../records/revision.ts";

/** A kept version that ends sooner than this is taken to have stopped working. */
const MIN_KEPT_RUN_MS = 60_000;

interface EarlierVersion {
  readonly model: Task;
  readonly constraints: string[];
}

const constraintsIn = (spec: TaskSpec | undefined): string[] => spec?.placement?.constraints ?? [];

/**
 * Returns the new `task` with the slot's earlier version if that must be kept, and otherwise unchanged. The labels,
 * published ports and networks are always the service's current ones.
 */
export function withEarlierVersion(
  task: Task,
  slot: SlotHistory,
  replaced: Task | undefined,
  world: OrchestratorInputs,
): Task {
  const awaited = (replaced && whileDataIsAwaited(replaced, world)) ?? whilePrerequisiteIsAwaited(slot, world);
  const earlier = awaited ?? (replaced && duringTrial(replaced, world));
  // Refer to the image by digest, because its tag may point to the new version by now.
  const spec = earlier && (byDigest(earlier.model) ?? earlier.model).spec;
  if (!earlier || !spec) return task;
  const { model, constraints } = earlier;
  const placement = spec.placement ?? (constraints.length > 0 ? create(PlacementSchema) : undefined);
  const kept: Task = {
    ...task,
    spec: { ...spec, networks: task.spec?.networks ?? [], placement: placement && { ...placement, constraints } },
    endpoint: withTargetPortsOf(model, task.endpoint),
    specVersion: model.specVersion,
    keptVersion: true,
  };
  return awaited || taskVersionKey(world.service, kept) !== specVersionKey(world.service.spec) ? kept : task;
}

function whileDataIsAwaited(model: Task, world: OrchestratorInputs): EarlierVersion | undefined {
  const isUnwanted = isRollingBack(world.service) && hasStoppedWorking(model, world);
  const isBlocked = !isUnwanted && world.volumes.keepsVersionWhileBlocked(model);
  const constraints = world.volumes.constraintsWithData(model) ?? (isBlocked ? constraintsIn(model.spec) : undefined);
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

/**
 * The version to keep until the rollout has passed. An added replica has none, and gets the spec even during a pause.
 */
function duringTrial(model: Task, world: OrchestratorInputs): EarlierVersion | undefined {
  const { service } = world;
  if (!isOnTrial(world) || service.startHold !== "" || model.desiredState === TaskState.REMOVE) return undefined;
  if (taskVersionKey(service, model) === specVersionKey(service.spec)) return undefined;
  if (hasStoppedWorking(model, world) || !canRunAgain(model, world) || wouldBeExposed(model, world)) return undefined;
  if (hasLostItsPin(model, world)) return undefined;
  // The earlier version would initialize the empty volume, perhaps in a format that the new one cannot open.
  if (!isUpdatePaused(service) && world.volumes.isReleasedForUpdate(model)) return undefined;
  const staysOnNode =
    isGlobal(service) ||
    stays(service) ||
    (isEligible(world.node(model.nodeId), service) && !isToLeaveNode(model, world));
  if (isOvertaken(model, staysOnNode ? model.nodeId : "", knownStarts(world), service)) return undefined;
  return { model, constraints: constraintsIn(service.spec?.task) };
}

const hasStoppedWorking = (task: Task, { wall }: OrchestratorInputs): boolean =>
  task.keptVersion && hasExitedByItself(task) && (!wasRunning(task) || runTimeMs(task, wall) < MIN_KEPT_RUN_MS);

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

/**
 * Whether the spec would take the task's version, with its secrets and volumes, to nodes, networks, ports or addresses
 * that it never had.
 */
function wouldBeExposed(
  { spec: own, endpoint, serviceAnnotations }: Task,
  { service: { spec } }: OrchestratorInputs,
): boolean {
  const portsOf = (published: EndpointSpec | undefined) =>
    published?.ports.map(({ publishedPort, protocol }) => `${publishedPort}/${protocol}`) ?? [];
  const networksOf = (task: TaskSpec | undefined) => task?.networks.map(({ target }) => target) ?? [];
  const exceeds = (some: readonly string[], others: readonly string[]) => some.some((item) => !others.includes(item));
  return (
    exceeds(constraintsIn(own), constraintsIn(spec?.task)) ||
    exceeds(networksOf(spec?.task), networksOf(own)) ||
    exceeds(portsOf(spec?.endpoint), portsOf(endpoint?.spec)) ||
    !isDeepStrictEqual(publishLabels(serviceAnnotations?.labels ?? {}), publishLabels(spec?.annotations?.labels ?? {}))
  );
}

/**
 * A release that no longer needs a volume also ends the pin. The task's version could then start on an empty volume.
 */
const hasLostItsPin = (task: Task, { service }: OrchestratorInputs): boolean =>
  !stays(service) &&
  service.spec !== undefined &&
  stays({ ...service, spec: { ...service.spec, task: task.spec, annotations: task.serviceAnnotations } });

/** The record lacks the tasks of a rollout that has passed, and those that have started since the last plan. */
const knownStarts = memoize(({ service, rollout, view }: OrchestratorInputs) => {
  const live = view.tasksOfService(service.id).filter((task) => isDesiredRunning(task) || isOnNode(task));
  return withStarts(rollout.started, startsOf(live, service));
});

/** Whether the task keeps an earlier version for no other reason than the trial. */
export const isKeptForTrial = (task: Task, world: OrchestratorInputs): boolean =>
  task.keptVersion && isOnTrial(world) && !whileDataIsAwaited(task, world) && updateObstacle(world) === undefined;

/**
 * Whether a new process has started on the data of a kept task that has yet to start. Without a node, any node counts.
 */
export function mayBeKeptTooLate(task: Task, world: OrchestratorInputs): boolean {
  if (stateOf(task) >= TaskState.STARTING || !isKeptForTrial(task, world)) return false;
  return isOvertaken(task, task.nodeId, knownStarts(world), world.service);
}

/** Whether a kept task must not start after all, because a new process has meanwhile started on its data. */
export const isKeptTooLate = (task: Task, world: OrchestratorInputs): boolean =>
  task.nodeId !== "" && mayBeKeptTooLate(task, world);

/** What the manual says that a spec means. A task's own spec counts where it may differ from its service's. */
import { isDeepStrictEqual } from "node:util";
import type { Duration } from "@bufbuild/protobuf/wkt";
import type { Node, Service, Task, VolumeMove, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import type { TaskSpec } from "#proto/docker/swarmkit/specs_pb.js";
import {
  RestartPolicy_RestartCondition,
  TaskState,
  UpdateStatus_UpdateState,
} from "#proto/docker/swarmkit/types_pb.js";
import { gpus, hostNameOf, isArm } from "../fakes/hardware.ts";
import { hasPlugin, PLUGIN } from "../fakes/machine.ts";
import { constraints, DEFAULT_MONITOR_S, hasSingleWriter, isGlobal, rollbackOf } from "../scenario/workload.ts";
import {
  hasExited,
  hasFailed,
  isActive,
  isDown,
  isDraining,
  isLive,
  isPlaced,
  isSameVersion,
  isWanted,
  type Observer,
  REACTION_MS,
  stateOf,
} from "./observer.ts";

const { UPDATING, PAUSED, ROLLBACK_STARTED, ROLLBACK_PAUSED } = UpdateStatus_UpdateState;

/** A replacement waits this long for a stateless task to stop. */
export const STOP_WAIT_MS = 60_000;
/** Each reservation is half of a node. */
const TASKS_PER_RESOURCE = 2;

export const millisecondsOf = (duration: Duration | undefined, otherwise: number): number =>
  duration ? Number(duration.seconds) * 1000 : otherwise;
export const containerSpecOf = (spec: TaskSpec | undefined) =>
  spec?.runtime.case === "container" ? spec.runtime.value : undefined;
export const releaseIn = (spec: TaskSpec | undefined) => containerSpecOf(spec)?.env[0];
export const mountSourcesOf = ({ spec, slot, keptVolumes }: Task): string[] => {
  const mounts = containerSpecOf(spec)?.mounts ?? [];
  const kept = keptVolumes.filter(({ target }) => !mounts.some((mount) => mount.target === target && mount.source));
  const declared = mounts.filter(({ target }) => !kept.some((volume) => volume.target === target));
  return [
    ...kept.map(({ name }) => name),
    ...declared.map(({ source }) => source.replace("{{.Task.Slot}}", String(slot))),
  ];
};
export const mountSourceOf = (task: Task): string => mountSourcesOf(task)[0] ?? "";
export const zoneOf = (node: Node | undefined) => node?.spec?.annotations?.labels.zone;
export const restartDelayOf = ({ spec }: Task): number => millisecondsOf(spec?.restart?.delay, 5_000);
export const neverRestarts = ({ spec }: Task): boolean =>
  spec?.restart?.condition === RestartPolicy_RestartCondition.NONE;

export const isStateful = ({ spec, keptVolumes }: Task): boolean =>
  keptVolumes.length > 0 ||
  containerSpecOf(spec)?.mounts.some(
    ({ source, readonly }) => source !== "" && !readonly && !source.endsWith(".sock"),
  ) === true;

export const isRollingBack = ({ updateStatus }: Service): boolean => updateStatus?.state === ROLLBACK_STARTED;
export const isPaused = ({ updateStatus }: Service): boolean =>
  [PAUSED, ROLLBACK_PAUSED].includes(updateStatus?.state ?? 0);
export const isHeldBack = ({ updateStatus }: Service): boolean =>
  updateStatus?.message.includes("skein.after") === true;
export const isRollingOut = (service: Service): boolean =>
  isRollingBack(service) || (service.updateStatus?.state === UPDATING && !isHeldBack(service));

/** The task that the failure action has applied to. */
export const culpritOf = (swarm: Observer, { updateStatus }: Service): Task | undefined =>
  swarm.tasks.get(/termination of task (\w+)/.exec(updateStatus?.message ?? "")?.[1] ?? "");

/** The settings of the service's updates and moves, or of its rollbacks. */
export function rolloutOf(swarm: Observer, service: Service, isRollback = isRollingBack(service)) {
  const { definition } = swarm.intentOf(service);
  const {
    startFirst = false,
    parallelism = 1,
    delay = 0,
    monitor = DEFAULT_MONITOR_S,
    onFailure = "pause",
    failureRatio = 0,
  } = isRollback ? rollbackOf(definition) : definition;
  return {
    startFirst: startFirst && !hasSingleWriter(definition),
    turns: parallelism || Infinity,
    delayMs: delay * 1000,
    monitorMs: monitor * 1000,
    onFailure,
    failureRatio,
  };
}

/** The labels whose change replaces tasks. */
export const taskLabelsIn = (labels: Record<string, string> = {}) =>
  Object.entries(labels)
    .filter(([label]) => /^skein\.(?:publish|balance|devices|mesh|drain|flows|image)/.test(label))
    .sort();

/** Whether the two certainly name different builds. A tag alone may name any. */
function haveDifferentImages(first: TaskSpec | undefined, second: TaskSpec | undefined): boolean {
  const [a, b] = [first, second].map(containerSpecOf);
  const ids = [a, b].map((container) => container?.imagePin?.variants[0]?.id);
  const digests = [a, b].map((container) => container?.image.split("@")[1] ?? container?.registryImage?.digest);
  return [ids, digests].some(([own, other]) => own && other && own !== other);
}

/** False only if tasks of the two certainly run different things. */
export const mayBeSameRelease = (first: TaskSpec | undefined, second: TaskSpec | undefined): boolean =>
  releaseIn(first) === releaseIn(second) &&
  first?.forceUpdate === second?.forceUpdate &&
  !haveDifferentImages(first, second);

/** Whether an update must replace the task. */
export const isOutdated = ({ spec }: Task, service: Service): boolean => !mayBeSameRelease(spec, service.spec?.task);

/** A task that was new in a backup may run on its node with addresses that the restored managers do not know. */
export const lacksAddresses = ({ status, networks, spec }: Task): boolean =>
  (status?.state ?? TaskState.NEW) >= TaskState.ASSIGNED && networks.length < (spec?.networks.length ?? 0);

/** Whether an update may replace the task. */
export const differsFromSpec = (task: Task, { spec, endpoint }: Service): boolean =>
  lacksAddresses(task) ||
  !isDeepStrictEqual(
    [
      task.spec,
      taskLabelsIn(task.serviceAnnotations?.labels),
      task.endpoint?.ports ?? [],
      task.endpoint?.virtualIps ?? [],
    ],
    [spec?.task, taskLabelsIn(spec?.annotations?.labels), endpoint?.ports ?? [], endpoint?.virtualIps ?? []],
  );

export const meetsConstraints = (spec: TaskSpec | undefined, node: Node | undefined): boolean =>
  node !== undefined &&
  (spec?.placement?.constraints ?? []).every((one) =>
    constraints[one as keyof typeof constraints](hostNameOf(node.id), zoneOf(node)),
  );

export const pinsOf = (swarm: Observer, task: Task): VolumePin[] =>
  swarm.pins.filter(({ serviceName, slot }) => serviceName === task.serviceAnnotations?.name && slot === task.slot);

/** Whether the task runs on the node that has its slot's pinned data, so that no other node could replace it. */
export const runsAtItsData = (swarm: Observer, task: Task): boolean =>
  task.status?.state === TaskState.RUNNING &&
  !neverRestarts(task) &&
  swarm.intentOf(task).definition.stay === true &&
  pinsOf(swarm, task).some(
    ({ source, nodeId, provisional }) =>
      nodeId === task.nodeId && !provisional && mountSourcesOf(task).includes(source),
  );

/** The volume moves and backup jobs that the leader may have seen. */
export const recentMoves = (swarm: Observer, since = swarm.decidedSince): VolumeMove[] =>
  swarm.volumeMoves.since("", since).flatMap((moves) => moves ?? []);

/** No task may start on a volume that is being moved, or that a job has for itself. */
export const isVolumeTaken = (swarm: Observer, task: Task): boolean =>
  recentMoves(swarm).some(({ volumes }) => volumes.includes(mountSourceOf(task)));

/** Whether the service's constraints, unlike the task's, exclude the node to which the task's slot is pinned. */
export function awaitsItsData(swarm: Observer, task: Task, service: Service): boolean {
  const { stay, mode } = swarm.intentOf(service).definition;
  const spec = service.spec?.task;
  if (!stay || mode || isDeepStrictEqual(task.spec?.placement?.constraints, spec?.placement?.constraints)) return false;
  return pinsOf(swarm, task).some(({ source, nodeId }) => {
    if (!mountSourcesOf({ ...task, spec }).includes(source) || (task.nodeId || nodeId) !== nodeId) return false;
    const node = swarm.view.get("node", nodeId);
    return node !== undefined && !meetsConstraints(spec, node);
  });
}

/** Whether one of the service's slots does. */
export const awaitsData = (swarm: Observer, service: Service): boolean =>
  swarm.slotsOf(service).some((slot) => awaitsItsData(swarm, slot.find(isWanted) ?? (slot.at(-1) as Task), service));

export function reservationOf({ spec }: Task): string | undefined {
  const { nanoCpus, memoryBytes, generic = [] } = spec?.resources?.reservations ?? {};
  if (generic.length > 0) return "gpu";
  return nanoCpus ? "cpu" : memoryBytes ? "memory" : undefined;
}

export const missingBindSource = (swarm: Observer, { spec }: Task, nodeId: string): string | undefined =>
  containerSpecOf(spec)?.mounts.find(({ source }) => swarm.cluster.host(nodeId).machine.missingPaths.has(source))
    ?.source;

const hasHostPort = ({ endpoint }: Task) => endpoint?.ports.some(({ publishedPort }) => publishedPort === 8080);

/** Why the node cannot take the task beside these `others`. Those that `isStaying` rejects are stopping. */
export function obstacleOn(
  node: Node | undefined,
  task: Task,
  others: readonly Task[],
  isStaying = isWanted,
): string | undefined {
  if (!node || !isActive(node)) return "is not ready and active";
  if (!meetsConstraints(task.spec, node)) return "does not meet its constraints";
  const host = hostNameOf(node.id);
  const { platforms = [], maxReplicas = 0n } = task.spec?.placement ?? {};
  if (platforms.some(({ architecture }) => (architecture === "arm64") !== isArm(host))) return "has another platform";
  const needsPlugin = containerSpecOf(task.spec)?.mounts[0]?.volumeOptions?.driverConfig?.name === PLUGIN;
  if (needsPlugin && !hasPlugin(host)) return "lacks its volume plugin";
  const needsWireguard = task.networks.some(({ network }) => network?.spec?.driverConfig?.options.encrypted);
  const hasWireguard = node.description?.engine?.plugins.some(({ name }) => name === "wireguard");
  if (needsWireguard && !hasWireguard) return "lacks WireGuard";
  if (hasHostPort(task) && others.some(hasHostPort)) return "has given its host port to another task";
  const replicas = others.filter((one) => one.serviceId === task.serviceId && isStaying(one));
  if (maxReplicas > 0 && replicas.length >= maxReplicas) return "has the maximum of its replicas";
  const resource = reservationOf(task);
  const room = resource === "gpu" && !gpus[host] ? 0 : TASKS_PER_RESOURCE;
  if (resource && others.filter((one) => reservationOf(one) === resource).length >= room)
    return `has no ${resource} left`;
  return undefined;
}

/** The tasks that the scheduler may have counted on a node. */
export const recentTasksOn = (swarm: Observer, nodeId: string, since = swarm.decidedSince): Task[] =>
  [...swarm.tasks.values()].filter(
    (task) =>
      task.nodeId === nodeId &&
      (isPlaced(swarm.view.get("task", task.id)) ||
        (stateOf(task) > TaskState.RUNNING && swarm.timesOf(task).ended >= since)),
  );

export const wasJustWanted = (swarm: Observer, task: Task): boolean =>
  swarm.timesOf(task).givenUp >= swarm.decidedSince || swarm.predatesRestore(task);

/** Whether the node has reported that it refuses the volume's name. */
export const hasTombstone = (node: Node | undefined, volume: string): boolean =>
  node?.volumeCopies.some(({ name, tombstone }) => tombstone && name === volume) === true;

/** Whether the scheduler could certainly have put the task there. */
export function fits(
  swarm: Observer,
  task: Task,
  nodeId: string,
  counts = (other: Task) => other.id !== task.id,
): boolean {
  if (mountSourcesOf(task).some((source) => swarm.recentNodes(nodeId).some((node) => hasTombstone(node, source))))
    return false;
  const others = recentTasksOn(swarm, nodeId).filter(counts);
  return swarm.recentNodes(nodeId).every((node) => !obstacleOn(node, task, others, (one) => wasJustWanted(swarm, one)));
}

/** The states of its service that the task's creation may have been decided in. */
export const servicesAtCreation = (swarm: Observer, task: Task): (Service | undefined)[] =>
  swarm.services.between(task.serviceId, swarm.timesOf(task).created - REACTION_MS, swarm.timesOf(task).created);

/** Whether the task certainly continues an earlier version because a rollout is on trial. Such a restart uses no attempt. */
function wasKeptForTrial(swarm: Observer, task: Task): boolean {
  return servicesAtCreation(swarm, task).every((service) => {
    if (!service || service.jobStatus || !isOutdated(task, service)) return false;
    const { after, stay } = swarm.intentOf(service).definition;
    return !after && !stay;
  });
}

/** Whether the task's slot may stay empty: by its restart condition, or because its attempts are used up. */
export function isFinal(swarm: Observer, task: Task): boolean {
  if (neverRestarts(task)) return !isLive(task);
  if (!hasExited(task)) return false;
  const { condition, maxAttempts = 0n, window } = task.spec?.restart ?? {};
  if (!hasFailed(task) && (condition === RestartPolicy_RestartCondition.ON_FAILURE || task.jobIteration)) return true;
  if (maxAttempts === 0n) return false;
  const { before } = swarm.neighboursOf(task);
  const { created } = swarm.timesOf(before[0] ?? task);
  const since = swarm.isPrompt(created)
    ? swarm.timesOf(task).ended - millisecondsOf(window, Infinity) - REACTION_MS
    : 0;
  const restarted = before.filter(
    (one, at) =>
      hasExited(one) &&
      isSameVersion(one, task) &&
      !wasKeptForTrial(swarm, before[at + 1] ?? task) &&
      Math.max(swarm.timesOf(one).givenUp, swarm.timesOf(before[at + 1] ?? task).created) >= since,
  );
  return restarted.length >= maxAttempts;
}

/** How long a task is kept once its node is down, by the table in `docs/reference/failover.md`. */
export function failoverDelayOf(swarm: Observer, task: Task, service: Service, hasOtherNode: boolean): number {
  const { definition } = swarm.intentOf(service);
  const requested = millisecondsOf(task.spec?.restart?.delay, 0);
  if (definition.label === "skein.failover.delay=0s") return requested;
  if (definition.label === "skein.failover.delay=1m") return 60_000 + requested;
  const waits = isStateful(task) || neverRestarts(task) || isGlobal(definition) || !hasOtherNode;
  return waits ? 15_000 + restartDelayOf(task) : requested;
}

export const couldTakeOver = (node: Node | undefined, { spec }: Service): boolean =>
  !isDown(node) && !isDraining(node) && meetsConstraints(spec?.task, node);

export const drainDeadlineOf = (node: Node | undefined): number =>
  Number.parseInt(node?.spec?.annotations?.labels["skein.drain.deadline"] ?? "600s", 10) * 1000;

/** Docker gives up a node this long after its last heartbeat. */
export const RETURN_MS = 15_000;

/** The other services that mount one of the task's volumes, and those that share their other volumes. */
export function groupOf(swarm: Observer, task: Task): Service[] {
  const volumesOf = (spec: Task["spec"]) => mountSourcesOf({ ...task, spec }).filter((source) => /^\w/.test(source));
  const others = swarm.view.all("service").filter(({ id }) => id !== task.serviceId);
  const volumes = new Set(volumesOf(task.spec));
  const group = new Set<Service>();
  for (const volume of volumes) {
    for (const service of others.filter(({ spec }) => volumesOf(spec?.task).includes(volume))) {
      group.add(service);
      for (const other of volumesOf(service.spec?.task)) volumes.add(other);
    }
  }
  return [...group];
}

export const keepsReplicasApart = ({ spec }: Service): boolean =>
  spec?.annotations?.labels["skein.replica.volumes"] === "separate" || spec?.task?.placement?.maxReplicas === 1n;

export const joinsItsReplicas = ({ serviceAnnotations }: Task): boolean =>
  serviceAnnotations?.labels["skein.replica.volumes"] === "shared";

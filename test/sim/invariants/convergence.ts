/** Once faults have ended, every slot runs or has a true reason not to. */
import { isDeepStrictEqual } from "node:util";
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeStatus_State, TaskState, UpdateStatus_UpdateState } from "#proto/docker/swarmkit/types_pb.js";
import type { SimHost } from "../cluster/host.ts";
import { hostNameOf } from "../fakes/hardware.ts";
import { fullName, isGlobal, isJob, JOB, MISTYPED_TAG, prerequisiteOf, special } from "../scenario/workload.ts";
import { nameOf } from "./declarations.ts";
import {
  awaitsImage,
  awaitsRoom,
  isActive,
  isLive,
  isPlaced,
  isUp,
  isWanted,
  type Observer,
  reasonOf,
  replicasOf,
  stateOf,
  taskName,
} from "./observer.ts";
import {
  awaitsData,
  containerSpecOf,
  fits,
  isFinal,
  isOutdated,
  isPaused,
  keepsReplicasApart,
  meetsConstraints,
  mountSourceOf,
  mountSourcesOf,
  releaseIn,
} from "./specs.ts";

const { UPDATING, PAUSED, ROLLBACK_STARTED, ROLLBACK_PAUSED, ROLLBACK_COMPLETED } = UpdateStatus_UpdateState;
/** Longer than one round of any restart loop. */
const LOOP_MS = 120_000;

function mayLackImage(swarm: Observer, object: Task | Service): boolean {
  const { image, label } = swarm.intentOf(object).definition;
  const container = containerSpecOf("slot" in object ? object.spec : object.spec?.task);
  if (container?.image.endsWith(MISTYPED_TAG)) return true;
  const warning = `did not respond; a newer ${container?.image} there is not used`;
  const isUnrecorded = !container?.imagePin && !container?.registryImage;
  // The warning counts only if a manager really was out of reach at the deploy.
  const wasWarned = swarm.operator.warnings.values().some((text) => text.endsWith(warning));
  if (isUnrecorded && wasWarned && swarm.intentOf(object).wasDisturbed) return true;
  const needsManager =
    image === "built on a manager" || image === "pulled on a manager" || label === "skein.image.source=swarm";
  return needsManager && (swarm.didSince(0, "prune", "keep pruning") || label === "skein.image.source=node");
}

/** Whether a task ended for a reason that lies with the user: its program, or a path, volume or image that is not there. */
function wasDoomed(swarm: Observer, task: Task): boolean {
  if (![TaskState.COMPLETE, TaskState.FAILED, TaskState.REJECTED].includes(stateOf(task))) return false;
  const { stay } = swarm.intentOf(task).definition;
  const [reason, wasPruned] = [reasonOf(task), swarm.didSince(0, "prune", "keep pruning", "volume rm")];
  if (reason.includes(special.path)) return hostNameOf(task.nodeId) !== special.host;
  if (reason.includes("No such image")) return mayLackImage(swarm, task);
  const container = swarm.containers.get(task.id);
  // After a move, a slot without a pin, or with one from a backup, can still be sent to the old copy.
  const isOldCopy = task.nodeId !== "" && swarm.cluster.host(task.nodeId).disk.tombstones.has(mountSourceOf(task));
  const hasPin = stay && swarm.neighboursOf(task).before.some(({ id }) => swarm.containers.has(id));
  if (isOldCopy && (!hasPin || swarm.didSince(0, "restore", "release"))) return true;
  if (!container) return stay === true && wasPruned && reason.includes("volume");
  const { exit, failsAt, health } = swarm.outside.programOf(container);
  return (
    exit !== undefined || failsAt !== undefined || (health?.result === "unhealthy" && container.health !== undefined)
  );
}

/** Docker's scheduler avoids the nodes on which a service keeps failing, and so finds the one on which it works. */
function shouldFindItsNode(swarm: Observer, task: Task): boolean {
  const { definition } = swarm.intentOf(task);
  // It chooses the zone first, without regard to failures.
  if (task.spec?.placement?.preferences.length) return false;
  // A pinned slot stays with the data that an earlier version has written, or that a restore has put on another node.
  const hasRunHere = swarm.containers
    .values()
    .some(
      ({ host, startedAt, mounts }) =>
        host === hostNameOf(task.nodeId) && startedAt && mounts.some(({ source }) => source === mountSourceOf(task)),
    );
  const hasDataHere = swarm.pins.some(
    (pin) => !pin.provisional && pin.nodeId === task.nodeId && pin.source === mountSourceOf(task),
  );
  if (definition.stay && hasDataHere && (hasRunHere || swarm.didSince(0, "run a job"))) return false;
  const needsThatNode =
    reasonOf(task).includes(special.path) ||
    (definition.program === "works on one node" && !definition.stay && swarm.containers.has(task.id));
  const { nodeId } = swarm.cluster.host(special.host);
  return needsThatNode && task.nodeId !== nodeId && !isGlobal(definition) && fits(swarm, task, nodeId);
}

/** Whether the service keeps restarting tasks that cannot last. It never stops writing, as on Docker. */
export function isLooping(swarm: Observer, serviceId: string): boolean {
  const service = swarm.view.get("service", serviceId);
  const retriesFetch = (task: Task) => awaitsImage(task) && reasonOf(task).includes("No such image");
  if (service && mayLackImage(swarm, service) && swarm.view.tasksOfService(serviceId).some(retriesFetch)) return true;
  const retriesCheck = (task: Task) => awaitsImage(task) && reasonOf(task).includes(special.path);
  if (swarm.view.tasksOfService(serviceId).some(retriesCheck)) return true;
  return swarm.historyOf(serviceId).some((task) => {
    // It may have waited for a node, and then for its grace period.
    const age = swarm.now - (swarm.containers.get(task.id)?.exitedAt ?? swarm.timesOf(task).created);
    if (age > LOOP_MS) return false;
    if (!wasDoomed(swarm, task) || shouldFindItsNode(swarm, task)) return false;
    const last = swarm.neighboursOf(task).after.at(-1) ?? task;
    if (last === task && isFinal(swarm, task)) return false;
    // A job's next attempt is created only after the restart delay.
    if (task.jobIteration && last === task) return age < LOOP_MS / 4;
    return last.desiredState < TaskState.SHUTDOWN && last.specVersion?.index === task.specVersion?.index;
  });
}

function hasUnreadyPrerequisite(swarm: Observer, service: Service): boolean {
  const { name, definition } = swarm.intentOf(service);
  const wanted = prerequisiteOf(name, definition);
  if (!wanted) return false;
  const other = swarm.view.byName("service", fullName(wanted));
  if (!other || isLooping(swarm, other.id) || hasUnreadyPrerequisite(swarm, other)) return true;
  const slots = swarm.slotsOf(other);
  const wasSkipped = (task: Task | undefined) =>
    isPaused(other) &&
    (!isDeepStrictEqual(task?.spec?.runtime, other.spec?.task?.runtime) ||
      task?.spec?.forceUpdate !== other.spec?.task?.forceUpdate);
  const hasSucceeded = (slot: Task[]) =>
    stateOf(slot.at(-1)) === TaskState.COMPLETE && !slot.some(isUp) && !wasSkipped(slot.at(-1));
  // After an automatic rollback, the migration that has succeeded is the previous release's.
  if (slots.length > 0 && slots.every(hasSucceeded))
    return [ROLLBACK_COMPLETED, ROLLBACK_PAUSED].includes(other.updateStatus?.state ?? 0) && !other.previousSpec;
  if (slots.length === 0 || isJob(swarm.intentOf(other).definition)) return true;
  const isUpdating = [UPDATING, PAUSED, ROLLBACK_STARTED, ROLLBACK_PAUSED].includes(other.updateStatus?.state ?? 0);
  return isUpdating || !slots.every((slot) => slot.some(isUp));
}

/** A backup job needs its volume pinned to exactly one node, which can take it. */
function hasNoSite(swarm: Observer, task: Task): boolean {
  const pins = swarm.pins.filter(({ source, provisional }) => source === mountSourceOf(task) && !provisional);
  const inUse = pins.filter(({ serviceName, slot }) => {
    const service = swarm.view.byName("service", serviceName);
    if (service?.spec?.mode.case !== "replicated") return service !== undefined;
    const hasTask = swarm.view.tasksOfService(service.id).some((other) => other.slot === slot && isLive(other));
    return hasTask || slot <= service.spec.mode.value.replicas;
  });
  const [nodeId, another] = new Set((inUse.length ? inUse : pins).map((pin) => pin.nodeId));
  return (
    !nodeId || another !== undefined || !fits(swarm, task, nodeId) || isUsedByJob(swarm, nodeId, mountSourceOf(task))
  );
}

const isUsedByJob = (swarm: Observer, nodeId: string, volume: string | undefined): boolean =>
  swarm.view.tasksOfNode(nodeId).some((task) => task.jobIteration && isPlaced(task) && mountSourceOf(task) === volume);

/** A pin follows its volume, unless that has no identity, was cloned, or is on no host. */
function cannotFindData(swarm: Observer, task: Task, reason: string): boolean {
  if (reason.includes("was cloned")) return swarm.didSince(0, "clone");
  const volume = mountSourceOf(task);
  const pins = swarm.pins.filter((pin) => pin.source === volume);
  const own = pins.find((pin) => `${pin.serviceName}.${pin.slot}` === swarm.slotOf(task));
  if (!own?.dataId) return swarm.didSince(0, "rejoin");
  const isDeletable = swarm.didSince(0, "prune", "keep pruning", "volume rm", "restore");
  return (
    isDeletable &&
    !swarm.cluster.hosts.some(({ disk }) => disk.isMountable(volume) && disk.recordOf(volume)?.dataId === own.dataId)
  );
}

const wasStoppedAfterStartBegan = (task: Task): boolean =>
  stateOf(task) === TaskState.SHUTDOWN && task.status?.startedAt !== undefined;

function hasTrueReason(swarm: Observer, service: Service, task: Task): boolean {
  const reason = reasonOf(task);
  if (reason.includes("skein.after")) return hasUnreadyPrerequisite(swarm, service);
  if (reason.startsWith("waiting for its files"))
    return (
      swarm.cluster.host(task.nodeId).disk.rowsOf(mountSourceOf(task)) === 0 &&
      swarm.didSince(0, "prune", "keep pruning", "volume rm")
    );
  const [, writer] = /^waiting for (\w+\.\w+), which (?:runs|writes to the database)/.exec(reason) ?? [];
  if (writer)
    return swarm.view
      .all("task")
      .some((other) => isLive(other) && other.id !== task.id && swarm.slotOf(other) === writer);
  const [, server] = /^waiting for service (\w+), which runs/.exec(reason) ?? [];
  if (server)
    return swarm.view
      .tasksOfService(swarm.view.byName("service", server)?.id ?? "")
      .some((other) => isLive(other) && other.serviceId !== task.serviceId && other.nodeId === task.nodeId);
  if (stateOf(task) !== TaskState.PENDING || reason === "") return false;
  if (reason.includes("although the replicas are to be separate")) return keepsReplicasApart(service) && task.slot > 1n;
  if (swarm.intentOf(task).name === JOB) return hasNoSite(swarm, task);
  if (reason.startsWith("waiting for a choice"))
    return swarm.cluster.hosts.filter(({ disk }) => disk.rowsOf(mountSourceOf(task)) > 0).length > 1;
  const [, twin] = /^waiting for service (\w+), which writes/.exec(reason) ?? [];
  if (twin) return swarm.view.tasksOfService(swarm.view.byName("service", twin)?.id ?? "").some(isLive);
  if (reason.includes("has had only one replica")) {
    const { stay, multipleWriters } = swarm.intentOf(service).definition;
    return Boolean(stay) && !multipleWriters && !keepsReplicasApart(service) && replicasOf(service) > 1;
  }
  if (reason.includes("another replica's volume")) {
    const isTaken = (id: string) => swarm.pins.some((pin) => pin.serviceName === nameOf(service) && pin.nodeId === id);
    const free = swarm.cluster.hosts.filter(({ nodeId }) => fits(swarm, task, nodeId) && !isTaken(nodeId));
    return keepsReplicasApart(service) && free.length === 0;
  }
  if (reason.includes("no node has them all")) {
    const hasAll = ({ machine }: SimHost) => mountSourcesOf(task).every((name) => machine.volumes.has(name));
    return !swarm.cluster.hosts.some(hasAll) || swarm.didSince(0, "release", "unpin");
  }
  if (reason.includes("without --hold")) return swarm.didSince(0, "release", "run a job");
  if (/removed node|the current copy/.test(reason)) return cannotFindData(swarm, task, reason);
  const [, host, source] = /waiting for node (\w+), which has (?:volume|bind mount) ([\w/.]+)/.exec(reason) ?? [];
  if (host) {
    // As in Docker, a job's slot 0 expands to the node's id, which a pin leaves out.
    const isNamed = (mount: { source: string }) => [source, `${source}${host}`].includes(mount.source);
    // A start that was cancelled may have run the process, so it pins the slot too.
    const hasData = swarm.containers
      .values()
      .some(
        (one) =>
          one.host === host &&
          (one.startedAt || wasStoppedAfterStartBegan(swarm.taskOf(one))) &&
          one.mounts.some(isNamed),
      );
    const { nodeId, machine } = swarm.cluster.host(host);
    return (hasData || machine.volumes.has(source ?? "")) && !fits(swarm, task, nodeId);
  }
  return !swarm.cluster.hosts.some(({ nodeId }) => (task.nodeId || nodeId) === nodeId && fits(swarm, task, nodeId));
}

const awaitsSeparation = (task: Task): boolean => isUp(task) && reasonOf(task).includes("are to be separate");

function* problemsOfService(swarm: Observer, service: Service): Iterable<string> {
  const { name, definition } = swarm.intentOf(service);
  const slots = swarm.slotsOf(service);
  const waiting = slots.flat().filter((task) => isLive(task) && !isUp(task));
  for (const task of waiting) {
    if (!hasTrueReason(swarm, service, task))
      yield `${taskName(task)} stays ${TaskState[stateOf(task)]}: "${reasonOf(task)}"`;
  }
  for (const slot of slots) if (slot.filter(isUp).length > 1) yield `${slot.filter(isUp).map(taskName)} share a slot`;
  for (const task of slots.flat().filter(isUp)) {
    const container = swarm.containers.get(task.id);
    if (container?.status !== "running") yield `${taskName(task)} is Running without a container`;
    else if (swarm.outside.programOf(container).exit) yield `${taskName(task)} has not exited yet`;
  }
  const filled = slots.filter((slot) => slot.some(isLive) || isFinal(swarm, slot.at(-1) as Task));
  const isHeld = hasUnreadyPrerequisite(swarm, service);
  if (definition.mode === "global job" && !isHeld) {
    for (const node of swarm.view.all("node")) {
      const isDue = isActive(node) && meetsConstraints(service.spec?.task, node);
      if (isDue && !filled.some(([task]) => task?.nodeId === node.id)) yield `${name} has not run on ${node.id}`;
    }
  }
  // A task that waits, or has failed for good, keeps its share of the job's concurrency.
  const unfinished = filled.filter((slot) => stateOf(slot.at(-1)) !== TaskState.COMPLETE).length;
  const hasRoom = definition.mode === "job" && !isHeld && unfinished < (definition.maxConcurrent ?? Infinity);
  if (hasRoom && filled.length !== replicasOf(service))
    yield `${name} has ${filled.length} of ${replicasOf(service)} slots`;
  const { state, message = "" } = service.updateStatus ?? {};
  const isExplained = message.includes("skein.after")
    ? isHeld
    : waiting.length > 0 ||
      slots.flat().some(awaitsRoom) ||
      slots.flat().some(awaitsSeparation) ||
      awaitsData(swarm, service);
  if ((state === UPDATING || state === ROLLBACK_STARTED) && !isExplained) yield `${name} stays at "${message}"`;
}

/** Whether no missing image, path or volume, and no `skein.after`, can keep a slot from running the spec. */
function canRunAnywhere(swarm: Observer, service: Service): boolean {
  const { name, definition } = swarm.intentOf(service);
  const { mount, readsHostPath } = definition;
  if (mount === "directory of one node" || (mount && readsHostPath) || prerequisiteOf(name, definition)) return false;
  return !mayLackImage(swarm, service) && !awaitsData(swarm, service);
}

/** If the current spec works on every node and restarts are unlimited, every slot ends up working, unless it has no place. */
export function* slotsThatCouldWork(swarm: Observer): Iterable<string> {
  for (const service of swarm.view.all("service")) {
    const { restart, attempts } = swarm.intentOf(service).definition;
    if (service.jobStatus || restart || attempts || !canRunAnywhere(swarm, service)) continue;
    if (!swarm.outside.worksEverywhere(service.spec?.annotations?.name ?? "", service.spec?.task)) continue;
    for (const slot of swarm.slotsOf(service)) {
      const wanted = slot.filter(isWanted);
      const task = wanted.at(-1);
      if (!task || wanted.some((other) => isUp(other) && swarm.outside.keepsRunning(swarm.containers.get(other.id))))
        continue;
      // `remainingProblems` checks the reasons of these.
      const hasNoPlace =
        stateOf(task) === TaskState.PENDING ||
        /^waiting for (?:its files|(?:service )?\S+, which runs)/.test(reasonOf(task));
      const lacksData = swarm
        .neighboursOf(task)
        .before.slice(-1)
        .some((last) => !isOutdated(last, service) && stateOf(last) === TaskState.REJECTED);
      const volumes = mountSourcesOf({ ...task, spec: service.spec?.task });
      const isDataSplit =
        service.updateStatus?.message.includes("no node has them all") &&
        !swarm.cluster.hosts.some(({ machine }) => volumes.every((name) => machine.volumes.has(name)));
      if ((hasNoPlace && reasonOf(task) !== "") || lacksData || isDataSplit) continue;
      yield `${taskName(task)} does not work, although ${releaseIn(service.spec?.task)} would`;
    }
  }
}

/** Empty once the swarm has converged. */
export function* remainingProblems(swarm: Observer): Iterable<string> {
  for (const { id, status } of swarm.view.all("node"))
    if (status?.state !== NodeStatus_State.READY) yield `${id} is not Ready`;
  for (const container of swarm.running) {
    const task = swarm.view.get("task", container.taskId);
    if (!task || !isLive(task) || swarm.isDrained(task.nodeId))
      yield `${taskName(swarm.taskOf(container))} still runs on ${container.host}`;
  }
  for (const service of swarm.view.all("service"))
    if (!isLooping(swarm, service.id)) yield* problemsOfService(swarm, service);
  const moves =
    swarm.view
      .all("cluster")[0]
      ?.volumeMoves.filter((move) => !(move.sourceEnded && move.targetEnded && move.resumedAt)) ?? [];
  for (const { sourceNodeId, volumes } of moves)
    if (!isUsedByJob(swarm, sourceNodeId, volumes[0])) yield `the transfer of ${volumes} never ends`;
  for (const { name, disk } of swarm.cluster.hosts)
    if (moves.length === 0 && disk.open.size > 0) yield `${name} is left with an open transfer`;
  for (const { path } of swarm.operator.waiting) yield `${path} never finishes`;
}

/** Data has one writer, and a slot leaves it only where that cannot be avoided. */
import { isDeepStrictEqual } from "node:util";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import type { SimContainer, SimMount } from "../fakes/machine.ts";
import { hasSingleWriter } from "../scenario/workload.ts";
import { allOf, type Invariant, isPlaced, type Observer, REACTION_MS, stateOf, taskName } from "./observer.ts";
import { watchPenalties } from "./penalties.ts";
import {
  fits,
  isStateful,
  isVolumeTaken,
  mountSourceOf,
  mountSourcesOf,
  neverRestarts,
  recentTasksOn,
  taskLabelsIn,
  wasJustWanted,
} from "./specs.ts";

const isRemote = (kind: SimMount["kind"]): boolean => kind === "nfs" || kind === "plugin";

const writtenBy = ({ mounts, host }: SimContainer): string[] =>
  mounts.flatMap(({ kind, source, writable }) =>
    writable && kind !== "socket" ? `${source} on ${isRemote(kind) ? "the file server" : host}` : [],
  );

function asksForStartFirst(swarm: Observer, task: Task): boolean {
  const { definition } = swarm.intentOf(task);
  return Boolean(definition.startFirst || definition.rollback?.startFirst);
}

/** The order `start-first` asks for an overlap of two versions, and of nothing else. */
function isRequestedOverlap(swarm: Observer, task: Task, other: Task): boolean {
  const versionOf = ({ spec, endpoint, serviceAnnotations }: Task) => [
    spec,
    endpoint,
    taskLabelsIn(serviceAnnotations?.labels),
  ];
  // As on Docker, a rollback can follow an update whose old task is still stopping, and has the version of that task.
  const between = swarm.neighboursOf(other).after.filter((one) => swarm.neighboursOf(task).before.includes(one));
  const isUpdate = [other, ...between].some((one) => !isDeepStrictEqual(versionOf(task), versionOf(one)));
  const isStartFirst = [task, other].some((one) => asksForStartFirst(swarm, one));
  const versions = swarm.services.since(task.serviceId, swarm.timesOf(task).created - 5_000);
  const isGuarded = versions.every((service) => service && hasSingleWriter(swarm.intentOf(service).definition));
  return task.serviceId === other.serviceId && isUpdate && isStartFirst && !isGuarded;
}

const writersDoNotOverlap: Invariant = (swarm, fail) =>
  swarm.onContainer("start", (container, task) => {
    for (const other of swarm.running) {
      const earlier = swarm.taskOf(other);
      if (other === container || swarm.slotOf(earlier) !== swarm.slotOf(task)) continue;
      const data = writtenBy(container).find((one) => writtenBy(other).includes(one));
      if (!data || isRequestedOverlap(swarm, task, earlier)) continue;
      if (other.host !== container.host) {
        // As on Docker, nothing fences a node that was given up, or a task that the managers no longer know.
        const since = Math.min(...[task, earlier].map((one) => swarm.timesOf(one).created));
        const wasLost = [earlier, task].some(({ nodeId }) => swarm.wasLost(nodeId, since));
        if (wasLost || earlier.serviceId !== task.serviceId || swarm.cluster.restoredAt > since) continue;
      }
      fail(`${taskName(task)} and ${taskName(earlier)} both write ${data}`);
    }
  });

/** A Docker node would start the task at once, so the managers must not rely on the node to wait. */
const managersAwaitTheWriter: Invariant = (swarm, fail) =>
  swarm.onAssignment((task) => {
    if (task.desiredState !== TaskState.RUNNING || task.slot === 0n) return;
    if (!isStateful(task) || asksForStartFirst(swarm, task)) return;
    const writer = swarm.view
      .tasksOfNode(task.nodeId)
      .filter(({ serviceId, slot }) => serviceId === task.serviceId && slot === task.slot)
      .find((one) => isPlaced(one) && isStateful(one) && !wasJustWanted(swarm, one));
    if (writer) fail(`${taskName(task)} is told to start beside ${taskName(writer)}`);
  });

export const oneWriter = allOf(writersDoNotOverlap, managersAwaitTheWriter);

/** The task that this one replaces: the last one to be given up of those that had a node. */
function predecessorOf(swarm: Observer, task: Task): Task | undefined {
  const { before } = swarm.neighboursOf(task);
  const removed = before.filter(({ desiredState }) => desiredState === TaskState.REMOVE);
  const removedAt = Math.max(...removed.map((other) => swarm.timesOf(other).givenUp));
  // A successor that was cancelled before the slot's removal is newer than the task that was removed.
  const ofSlot = before.filter((other) => !removed.includes(other) && swarm.timesOf(other).givenUp > removedAt);
  const placed = ofSlot.filter(({ nodeId }) => nodeId !== "");
  const last = Math.max(...placed.map((other) => swarm.timesOf(other).givenUp));
  const [predecessor, another] = placed.filter((other) => swarm.timesOf(other).givenUp === last);
  return another ? undefined : predecessor;
}

/** The list under "Staying with a volume" in `docs/reference/volumes.md`. */
function mayLeave(swarm: Observer, task: Task, predecessor: Task): boolean {
  const { before } = swarm.neighboursOf(task);
  const home = predecessor.nodeId;
  if (task.startFirst || swarm.timesOf(predecessor).givenUp > swarm.timesOf(task).created) return true;
  if (!fits(swarm, task, home, (other) => !before.includes(other))) return true;
  const isForced = (task.spec?.forceUpdate ?? 0n) > (predecessor.spec?.forceUpdate ?? 0n);
  const keepsVolume = (other: Task) =>
    other.serviceId === task.serviceId &&
    other.slot !== task.slot &&
    mountSourceOf(other) === mountSourceOf(task) &&
    wasJustWanted(swarm, other);
  return isVolumeTaken(swarm, task) || (isForced && recentTasksOn(swarm, home).some(keepsVolume));
}

/** Without a pin, a stop-first replacement prefers the node of the task that it replaces, and reports leaving its data. */
export const unpinnedSlotsPreferTheirNode: Invariant = (swarm, fail) => {
  const mayBeAvoided = watchPenalties(swarm);
  swarm.onAssignment((task) => {
    const predecessor = isStateful(task) && !swarm.intentOf(task).definition.mode && predecessorOf(swarm, task);
    if (!predecessor || swarm.predatesRestore(predecessor) || swarm.timesOf(predecessor).running >= swarm.decidedSince)
      return;
    if (stateOf(predecessor) === TaskState.ORPHANED && neverRestarts(predecessor)) return;
    const versions = swarm.services.since(task.serviceId, swarm.timesOf(task).created - REACTION_MS);
    if (versions.some((service) => service && swarm.intentOf(service).definition.stay)) return;
    const data = swarm.containers
      .get(predecessor.id)
      ?.mounts.find(({ kind, writable }) => writable && (kind === "volume" || kind === "bind"));
    if (!data || !mountSourcesOf(task).includes(data.source)) return;
    const what = `${taskName(task)} is placed on ${task.nodeId}, and its predecessor had ${data.source} on ${predecessor.nodeId}`;
    if (task.nodeId === predecessor.nodeId)
      return task.volumeWarning.startsWith("data left") && fail(`${what}, but it reports: ${task.volumeWarning}`);
    // A host that has rejoined has a new node ID, and the same data.
    if (swarm.cluster.host(task.nodeId) === swarm.cluster.host(predecessor.nodeId)) return;
    if (task.volumeWarning === "" && !swarm.didSince(0, "move", "move volumes off"))
      return fail(`${what}, but nothing reports that`);
    if (!mayBeAvoided(task, predecessor.nodeId) && !mayLeave(swarm, task, predecessor))
      fail(`${what}, which could take it`);
  });
};

export const oneCopyCanBeMounted: Invariant = ({ cluster }, fail) =>
  void cluster.points.on(() => {
    const copies = cluster.hosts.flatMap(({ machine }) =>
      [...machine.volumes].filter(([name]) => !machine.isSealed(name)),
    );
    const [name] = copies.find(([, identity], at) => copies.slice(0, at).some(([, other]) => other === identity)) ?? [];
    if (name) fail(`two copies of volume ${name} can be mounted`);
  });

export const stoppedBackupsRunAlone: Invariant = (swarm, fail) =>
  swarm.onContainer("start", ({ host, mounts: [mount] }) => {
    const users = swarm.cluster
      .host(host)
      .machine.running.filter(({ mounts }) => mount && mounts[0]?.source === mount.source)
      .map((one) => swarm.taskOf(one));
    const job = users.find((task) => task.serviceAnnotations?.labels["skein.volume.access"] === "stopped");
    const writer = users.find(isStateful);
    if (job && writer && !users.some((task) => swarm.predatesRestore(task)))
      fail(`${taskName(job)} runs beside ${taskName(writer)}`);
  });

export const rebalanceLeavesNoData: Invariant = (swarm, fail) =>
  swarm.onTask((task, old) => {
    if (!task.move?.to || old?.move?.to) return;
    const local = swarm.containers
      .get(task.id)
      ?.mounts.find(({ kind, writable }) => writable && !isRemote(kind) && kind !== "socket");
    if (local) fail(`a rebalance moves ${taskName(task)} away from its ${local.kind} mount`);
  });

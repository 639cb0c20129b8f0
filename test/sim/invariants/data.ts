/** Data has one writer, and a slot leaves it only where that cannot be avoided. */
import { isDeepStrictEqual } from "node:util";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { hasPlugin, type SimContainer, type SimMount } from "../fakes/machine.ts";
import { programOf } from "../scenario/workload.ts";
import { type Invariant, type Observer, stateOf, taskName } from "./observer.ts";

const isRemote = (kind: SimMount["kind"]): boolean => kind === "nfs" || kind === "plugin";

const writtenBy = ({ mounts, host }: SimContainer): string[] =>
  mounts.flatMap(({ kind, source, writable }) =>
    writable && kind !== "socket" ? `${source} on ${isRemote(kind) ? "the file server" : host}` : [],
  );

/** The order `start-first` asks for an overlap of two versions, and of nothing else. */
function isRequestedOverlap(swarm: Observer, task: Task, other: Task): boolean {
  const versionOf = ({ spec, endpoint, serviceAnnotations }: Task) => [
    spec,
    endpoint,
    Object.entries(serviceAnnotations?.labels ?? {})
      .filter(([label]) => /^skein\.(?:publish|balance|devices|mesh)/.test(label))
      .sort(),
  ];
  // As on Docker, a rollback can follow an update whose old task is still stopping, and has the version of that task.
  const between = swarm.neighboursOf(other).after.filter((one) => swarm.neighboursOf(task).before.includes(one));
  const isUpdate = [other, ...between].some((one) => !isDeepStrictEqual(versionOf(task), versionOf(one)));
  const isStartFirst = [task, other].some((one) => swarm.intentOf(one).definition.startFirst);
  return task.serviceId === other.serviceId && isUpdate && isStartFirst;
}

export const oneWriter: Invariant = (swarm, fail) =>
  swarm.onContainer("start", (container, task) => {
    for (const other of swarm.running) {
      const earlier = swarm.taskOf(other);
      if (other === container || swarm.slotOf(earlier) !== swarm.slotOf(task)) continue;
      const data = writtenBy(container).find((one) => writtenBy(other).includes(one));
      if (!data || isRequestedOverlap(swarm, task, earlier)) continue;
      if (other.host !== container.host) {
        // As on Docker, nothing fences a node that was given up, or a task that the managers no longer know.
        const since = Math.min(...[task, earlier].map(({ id }) => swarm.createdAt.get(id) ?? 0));
        const wasLost = [other, container].some(({ host }) => (swarm.downAt.get(host) ?? 0) > since);
        if (wasLost || earlier.serviceId !== task.serviceId || swarm.cluster.restoredAt > since) continue;
      }
      fail(`${taskName(task)} and ${taskName(earlier)} both write ${data}`);
    }
  });

interface Home {
  readonly task: Task;
  readonly volume: string;
  readonly identity: symbol | undefined;
  readonly since: number;
}

type Kinds = readonly SimMount["kind"][];

const volumeOf = (container: SimContainer | undefined, kinds: Kinds) =>
  container?.mounts.find(({ kind, writable }) => kinds.includes(kind) && writable)?.source;

const crashes = (swarm: Observer, { id }: Task): boolean =>
  Boolean(programOf(swarm.containers.get(id) as SimContainer).exit?.code);

function hasWorked(swarm: Observer, { id }: Task): boolean {
  const container = swarm.containers.get(id);
  if (container?.status === "exited" && container.exitCode === 0) return true;
  return container?.servingAt !== undefined && container.exitCode !== 1;
}

/** Where each slot of a replicated service was last reported to run with a volume of these kinds. */
function trackHomes(swarm: Observer, kinds: Kinds): Map<string, Home> {
  const homes = new Map<string, Home>();
  swarm.cluster.restored.on(() => homes.clear());
  swarm.onTask((task, old) => {
    if (stateOf(task) !== TaskState.RUNNING || stateOf(old) === TaskState.RUNNING) return;
    const volume = volumeOf(swarm.containers.get(task.id), kinds);
    const isElsewhere = (homes.get(swarm.slotOf(task))?.task ?? task).nodeId !== task.nodeId;
    // A release that crashes on another node has stored nothing there.
    if (isElsewhere && crashes(swarm, task)) return;
    homes.delete(swarm.slotOf(task));
    if (!volume || swarm.intentOf(task).definition.mode) return;
    const identity = swarm.cluster.host(task.nodeId).machine.volumes.get(volume);
    homes.set(swarm.slotOf(task), { task, volume, identity, since: swarm.createdAt.get(task.id) ?? 0 });
  });
  return homes;
}

const mountsIn = ({ spec }: Task) => spec?.runtime.case === "container" && spec.runtime.value.mounts;

export const slotsFollowTheirData: Invariant = (swarm, fail) => {
  const homes = trackHomes(swarm, ["volume"]);
  swarm.onTask((task, old) => {
    const home = homes.get(swarm.slotOf(task));
    if (!home || old?.nodeId !== "" || task.nodeId === "" || task.nodeId === home.task.nodeId) return;
    // A slot that was scaled away or removed is a new one.
    const last = swarm.tasks.get(home.task.id) as Task;
    if (last.serviceId !== task.serviceId || last.desiredState === TaskState.REMOVE) return;
    const between = swarm.neighboursOf(last).after.filter(({ id }) => id !== task.id);
    if (between.some((one) => one.nodeId !== "" && one.nodeId !== last.nodeId)) return;
    if (between.some(({ desiredState }) => desiredState === TaskState.REMOVE)) return;
    if (![...between, task].every((one) => isDeepStrictEqual(mountsIn(one), mountsIn(last)))) return;
    const what = `${taskName(task)} is placed on ${task.nodeId}, but volume ${home.volume} is on ${last.nodeId}`;
    const hasRunThere = swarm.neighboursOf(last).before.some(({ nodeId }) => nodeId === task.nodeId);
    if (hasRunThere && (crashes(swarm, last) || swarm.intentOf(task).definition.startFirst)) return;
    // A task that has only just started, or fails within a minute, may be a failing release: the slot returns to its data.
    const hasWorkedThere = swarm
      .neighboursOf(last)
      .before.some((one) => one.nodeId === task.nodeId && hasWorked(swarm, one));
    const { startedAt = 0, exitedAt = swarm.now } = swarm.containers.get(last.id) ?? {};
    if (hasWorkedThere && exitedAt - startedAt < (stateOf(last) === TaskState.FAILED ? 60_000 : 11_000)) return;
    if (task.volumeWarning === "") return fail(`${what}, and nothing reports that`);
    const failures = [...swarm.tasks.values()].filter(
      (one) =>
        one.serviceId === task.serviceId &&
        one.nodeId === last.nodeId &&
        [TaskState.FAILED, TaskState.REJECTED].includes(stateOf(one)),
    );
    const { startFirst, stay } = swarm.intentOf(task).definition;
    if (startFirst || stay || failures.length > 1 || swarm.didSince(home.since, "release")) return;
    // As on Docker, a forced update spreads replicas, as long as one of them stays with the volume.
    const isForced = (task.spec?.forceUpdate ?? 0n) > (last.spec?.forceUpdate ?? 0n);
    const keepsVolume = (other: Task) =>
      other.nodeId === last.nodeId && other.slot !== task.slot && other.desiredState <= TaskState.RUNNING;
    const isShared = swarm.intentOf(task).definition.mount !== "volume per slot";
    if (isForced && isShared && swarm.view.tasksOfService(task.serviceId).some(keepsVolume)) return;
    if (swarm.fits(task, last.nodeId)) fail(`${what}, which could take it`);
  });
};

export const pinnedSlotsKeepTheirData: Invariant = (swarm, fail) => {
  const kinds = ["volume", "plugin"] as const;
  const homes = trackHomes(swarm, kinds);
  /** When each service last had a spec without the label, or changed its mounts. */
  const unpinnedAt = new Map<string, number>();
  swarm.onService((service, old) => {
    const [now, before] = [swarm.intentOf(service), swarm.intentOf(old ?? service)];
    const isPinned = now.definition.stay && before.definition.stay && now.definition.mount === before.definition.mount;
    if (!isPinned) unpinnedAt.set(now.name, swarm.now);
  });
  swarm.onContainer("start", (container, task) => {
    const home = homes.get(swarm.slotOf(task));
    const { name, definition } = swarm.intentOf(task);
    if (!home || !definition.stay || volumeOf(container, kinds) !== home.volume) return;
    if ((unpinnedAt.get(name) ?? 0) >= home.since - 5_000 || swarm.didSince(home.since, "release")) return;
    if (container.host !== home.task.nodeId) {
      fail(`${taskName(task)} starts on ${container.host}, but is pinned to ${home.volume} on ${home.task.nodeId}`);
    } else if (swarm.cluster.host(container.host).machine.volumes.get(home.volume) !== home.identity) {
      // Another service may have created the volume again.
      if (definition.mount !== "shared volume") fail(`${taskName(task)} starts on a new, empty volume ${home.volume}`);
    }
  });
};

export const tasksHaveTheirPlugin: Invariant = (swarm, fail) =>
  swarm.onTask((task) => {
    const needsIt = swarm.intentOf(task).definition.mount === "plugin";
    if (needsIt && stateOf(task) === TaskState.ASSIGNED && !hasPlugin(task.nodeId))
      fail(`${taskName(task)} is assigned to ${task.nodeId}, which lacks its volume plugin`);
  });

export const rebalanceLeavesNoData: Invariant = (swarm, fail) =>
  swarm.onTask((task, old) => {
    if (!task.move?.to || old?.move?.to) return;
    const local = swarm.containers
      .get(task.id)
      ?.mounts.find(({ kind, writable }) => writable && !isRemote(kind) && kind !== "socket");
    if (local) fail(`a rebalance moves ${taskName(task)} away from its ${local.kind} mount`);
  });

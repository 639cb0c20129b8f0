/** Data has one writer, and a slot leaves it only where that cannot be avoided. */
import { isDeepStrictEqual } from "node:util";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import type { SimContainer, SimMount } from "../fakes/machine.ts";
import { allOf, hasFailed, type Invariant, isPlaced, type Observer, stateOf, taskName } from "./observer.ts";
import { fits, isStateful, mountSourceOf, neverRestarts, recentTasksOn, taskLabelsIn, wasJustWanted } from "./specs.ts";
import { hasSingleWriter } from "../scenario/workload.ts";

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
    if (
      task.desiredState !== TaskState.RUNNING ||
      task.slot === 0n ||
      !isStateful(task) ||
      asksForStartFirst(swarm, task)
    )
      return;
    const writer = swarm.view
      .tasksOfNode(task.nodeId)
      .find(
        (one) =>
          one.serviceId === task.serviceId &&
          one.slot === task.slot &&
          isPlaced(one) &&
          isStateful(one) &&
          !wasJustWanted(swarm, one),
      );
    if (writer) fail(`${taskName(task)} is told to start beside ${taskName(writer)}`);
  });

export const oneWriter = allOf(writersDoNotOverlap, managersAwaitTheWriter);

const volumeOf = (container: SimContainer | undefined, ...kinds: SimMount["kind"][]) =>
  container?.mounts.find(({ kind, writable }) => kinds.includes(kind) && writable)?.source;

/** A slot gives up its node after this many failures. */
const MAX_FAILURES = 5;

/**
 * The nodes of which one has the data of the task's slot; none if it has no data yet. The data is where the slot last ran.
 * By the model's limits, that is in doubt after a start that was not confirmed in time, or that may have been a failing release's.
 * A cancelled successor does not count, because its predecessor continued to run.
 */
function homesOf(swarm: Observer, task: Task): string[] {
  const homes = new Set<string>();
  let [hasData, failures] = [false, 0];
  for (const one of swarm.neighboursOf(task).before) {
    const container = swarm.containers.get(one.id);
    const { running, givenUp } = swarm.timesOf(one);
    const hasRun =
      running < Math.min(swarm.decidedSince, homes.size > 0 ? givenUp : Infinity) &&
      volumeOf(container, "volume") !== undefined;
    const isRemoved =
      one.desiredState === TaskState.REMOVE || (stateOf(one) === TaskState.ORPHANED && neverRestarts(one));
    const isSameSlot = !isRemoved && mountSourceOf(one) === mountSourceOf(task) && !swarm.predatesRestore(one);
    const wasCancelled = swarm
      .neighboursOf(one)
      .before.some((old) => swarm.timesOf(old).givenUp > swarm.timesOf(one).givenUp);
    const isCertain =
      hasRun &&
      (homes.size === 0 ||
        (failures < MAX_FAILURES && !wasCancelled && !(asksForStartFirst(swarm, one) && hasFailed(one))));
    if (isCertain && isSameSlot) homes.clear();
    if (container && !(hasData && wasCancelled)) homes.add(one.nodeId);
    hasData = isSameSlot && (hasData || isCertain);
    failures += Number(hasFailed(one));
  }
  return hasData ? [...homes] : [];
}

/** The list under "Staying with a volume" in `docs/reference/volumes.md`. */
function mayLeave(swarm: Observer, task: Task, home: string): boolean {
  const { before } = swarm.neighboursOf(task);
  const isStartFirst = asksForStartFirst(swarm, task);
  if (!fits(swarm, task, home, (other) => isStartFirst || !before.includes(other))) return true;
  if (before.filter((one) => one.nodeId === home && hasFailed(one)).length >= MAX_FAILURES) return true;
  if (
    before.some(
      (one) =>
        one.nodeId === home && swarm.timesOf(one).givenUp > swarm.timesOf(task).created && wasJustWanted(swarm, one),
    )
  )
    return true;
  const isForced = (task.spec?.forceUpdate ?? 0n) > (before.at(-1)?.spec?.forceUpdate ?? 0n);
  const keepsVolume = (other: Task) =>
    other.serviceId === task.serviceId &&
    other.slot !== task.slot &&
    mountSourceOf(other) === mountSourceOf(task) &&
    wasJustWanted(swarm, other);
  return isForced && recentTasksOn(swarm, home).some(keepsVolume);
}

export const slotsFollowTheirData: Invariant = (swarm, fail) =>
  swarm.onAssignment((task) => {
    const homes = isStateful(task) && !swarm.intentOf(task).definition.mode ? homesOf(swarm, task) : [];
    const wasMovedHere = swarm.volumeMoves
      .since("", 0)
      .flat()
      .some((move) => move?.targetNodeId === task.nodeId);
    const isPinnedHere = swarm.view
      .all("cluster")[0]
      ?.volumePins.some((pin) => pin.nodeId === task.nodeId && pin.moved);
    if (homes.length === 0 || wasMovedHere || (isPinnedHere && swarm.cluster.host(task.nodeId).nodeIds.length > 1))
      return;
    const what = `${taskName(task)} is placed on ${task.nodeId}, and volume ${mountSourceOf(task)} is on ${homes.join(" or ")}`;
    if (homes.includes(task.nodeId))
      return homes.length === 1 && task.volumeWarning !== "" && fail(`${what}, but it reports: ${task.volumeWarning}`);
    if (task.volumeWarning === "") return fail(`${what}, but nothing reports that`);
    const isPinned = swarm.recentServices(task.serviceId).some((service) => swarm.intentOf(service).definition.stay);
    if (!isPinned && !homes.some((home) => mayLeave(swarm, task, home))) fail(`${what}, which could take it`);
  });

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

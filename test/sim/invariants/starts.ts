/** A pinned task starts only on its own files, and alone. */
import { isDeepStrictEqual } from "node:util";
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import type { SimContainer } from "../fakes/machine.ts";
import { hasSingleWriter } from "../scenario/workload.ts";
import { allOf, type Invariant, isLive, reasonOf, taskName } from "./observer.ts";
import { containerSpecOf, joinsItsReplicas, meetsConstraints, mountSourceOf } from "./specs.ts";

/** Longer than the runtime takes from the check to the start of the process. */
const START_MS = 1_000;
/** Longer than the result of a search is used. */
const SEARCH_MS = 25_000;
/** Twins that a deploy has made different are still twins for this long. */
const DEPLOY_MS = 60_000;

const pinnedTasksAwaitTheirDisk: Invariant = (swarm, fail) => {
  const find = () =>
    swarm.running.flatMap((container) => {
      const task = swarm.taskOf(container);
      const lostAt = swarm.cluster.host(container.host).machine.unmounted.get(mountSourceOf(task)) ?? Infinity;
      // A release gives up the slot's data, also for the replicas that share it, and resets the node's record.
      const isReleased = swarm.operator.history.some(
        (operation) =>
          operation.do === "release" &&
          operation.at >= lostAt - START_MS &&
          task.serviceAnnotations?.name === `app_${operation.service}` &&
          (task.slot === BigInt(operation.slot ?? 1) || joinsItsReplicas(task)),
      );
      if (isReleased) return [];
      const isBare = swarm.intentOf(task).definition.stay && (container.startedAt ?? 0) > lostAt + START_MS;
      return isBare ? `${taskName(task)} runs on the bare mount point of ${mountSourceOf(task)}` : [];
    });
  swarm.onLasting(0, find, fail, () => true);
};

const repositoryOf = (image: string) => image.replace(/:\w+(@.*)?$/, "");

const describeWork = ({ host, mounts, request: { config } }: SimContainer) => [
  host,
  mounts,
  repositoryOf(config.Image),
  config.Cmd,
  config.Env,
];

/** Services that have once written in parallel, for whatever reason, may go on doing so. */
const twinsTakeTurns: Invariant = (swarm, fail) => {
  const sideBySide = new Set<string>();
  const assignedAt = new Map<string, number>();
  const pairOf = (...ids: (string | undefined)[]) => ids.sort().join();
  const workOf = (service: Service) => {
    const { image = "", args, env, mounts = [] } = containerSpecOf(service.spec?.task) ?? {};
    return [repositoryOf(image), args, env, mounts.map(({ source }) => source)];
  };
  /** When each pair's specs were last identical. */
  const identicalAt = new Map<string, number>();
  swarm.onService((service, old) => {
    for (const other of swarm.view.all("service")) {
      if (old && isDeepStrictEqual(workOf(old), workOf(other)))
        identicalAt.set(pairOf(service.id, other.id), swarm.now);
    }
  });
  const isMidDeploy = (pair: string, placedAt: number) => {
    const changedAt = identicalAt.get(pair) ?? -Infinity;
    return changedAt <= placedAt && placedAt < changedAt + DEPLOY_MS;
  };
  /** Each task that was placed beside a running near twin, with that one's service. It may start without waiting. */
  const admitted = new Set<string>();
  swarm.onAssignment((task) => {
    assignedAt.set(task.id, swarm.now);
    for (const other of swarm.running.map((container) => swarm.taskOf(container))) {
      const isNearTwin = !isDeepStrictEqual(containerSpecOf(task.spec)?.env, containerSpecOf(other.spec)?.env);
      const isBeside = other.nodeId === task.nodeId && mountSourceOf(other) === mountSourceOf(task);
      if (isNearTwin && isBeside && !isMidDeploy(pairOf(task.serviceId, other.serviceId), swarm.now))
        admitted.add(pairOf(task.id, other.serviceId));
    }
  });
  swarm.onContainer("start", (container, task) => {
    for (const running of swarm.running) {
      const other = swarm.taskOf(running);
      const pair = pairOf(task.serviceId, other.serviceId);
      if (other.serviceId === task.serviceId || running.host !== container.host || sideBySide.has(pair)) continue;
      if (!isDeepStrictEqual(running.mounts, container.mounts)) {
        // Services that run on different volumes are no longer twins.
        identicalAt.delete(pair);
        continue;
      }
      sideBySide.add(pair);
      if (admitted.has(pairOf(other.id, task.serviceId))) continue;
      if (![task, other].every((writer) => hasSingleWriter(swarm.intentOf(writer).definition))) continue;
      const placedAt = assignedAt.get(task.id) ?? 0;
      // A service that becomes a twin by a later update was a near twin when the task was placed.
      const isTwin =
        isDeepStrictEqual(describeWork(running), describeWork(container)) && swarm.timesOf(other).created <= placedAt;
      if (isTwin || isMidDeploy(pair, placedAt)) fail(`${taskName(task)} starts beside its twin ${taskName(other)}`);
    }
  });
};

/**
 * Independent of what counts as a twin, and for how long: no pinned service starts beside another one with the same
 * program and mounts, unless a response has told the operator about the two.
 */
export const secondWritersAreAnnounced: Invariant = (swarm, fail) =>
  swarm.onContainer("start", (container, task) => {
    const isSingle = (writer: Task) =>
      hasSingleWriter(swarm.operator.intentOf(writer.serviceAnnotations?.labels).definition);
    const programOf = (writer: SimContainer) => describeWork(writer).slice(0, -1);
    for (const running of isSingle(task) ? swarm.running : []) {
      const other = swarm.taskOf(running);
      if (other.serviceId === task.serviceId || !isSingle(other)) continue;
      if (!isDeepStrictEqual(programOf(running), programOf(container))) continue;
      const names = [task, other].map(({ serviceAnnotations }) => serviceAnnotations?.name ?? "");
      if (!swarm.operator.warnings.values().some((text) => names.every((name) => text.includes(name))))
        fail(`${taskName(task)} starts beside ${taskName(other)}, and no response has warned of that`);
    }
  });

/** Twins never wait for each other. */
const oneTwinRuns: Invariant = (swarm, fail) => {
  const awaitedBy = (service: Service | undefined) => {
    const tasks = swarm.view.tasksOfService(service?.id ?? "").filter(isLive);
    const names = tasks.map((task) => /^waiting for service (\w+), which writes/.exec(reasonOf(task))?.[1]);
    return names.includes(undefined) ? undefined : swarm.view.byName("service", names[0] ?? "");
  };
  const find = () =>
    swarm.view
      .all("service")
      .filter((service) => awaitedBy(awaitedBy(service))?.id === service.id)
      .map(({ spec }) => `${spec?.annotations?.name} and its twin wait for each other`);
  swarm.onLasting(5_000, find, fail);
};

/** `noWriteIsLost` covers the current copy, and `oneWriter` the predecessor. */
export const aPinnedTaskStartsOnItsOwnFilesAndAlone = allOf(pinnedTasksAwaitTheirDisk, twinsTakeTurns, oneTwinRuns);

export const firstPinsFindTheirVolume: Invariant = (swarm, fail) => {
  const filledAt = new Map<symbol | undefined, number>();
  const everPinned = new Set<string>();
  swarm.cluster.rowWrites.on(({ container, volume, rows }) => {
    if (rows === 1) filledAt.set(swarm.cluster.host(container.host).machine.volumes.get(volume), swarm.now);
    if (swarm.intentOf(swarm.taskOf(container)).definition.stay) everPinned.add(volume);
  });
  swarm.onAssignment((task) => {
    const volume = mountSourceOf(task);
    const pins = swarm.view.all("cluster")[0]?.volumePins.filter(({ source }) => source === volume) ?? [];
    const isFirst = !everPinned.has(volume) && pins.length === 1 && pins[0]?.provisional;
    if (pins.length > 0) everPinned.add(volume);
    if (!isFirst || !task.startCheck || !swarm.isCalm() || swarm.didSince(0, "release", "repin", "change zone")) return;
    const holders = swarm.cluster.hosts.filter(
      ({ machine, disk, nodeId }) =>
        disk.isMountable(volume) &&
        (filledAt.get(machine.volumes.get(volume)) ?? Infinity) < swarm.now - SEARCH_MS &&
        meetsConstraints(task.spec, swarm.view.get("node", nodeId)),
    );
    // The slots of a job are numbered from 0. The further slots spread, even while the first one waits for its node.
    const firstSlot = swarm.view.get("service", task.serviceId)?.spec?.mode.case === "replicatedJob" ? 0n : 1n;
    if (task.slot === firstSlot && holders.length > 0 && swarm.cluster.host(task.nodeId).disk.rowsOf(volume) === 0) {
      fail(`${taskName(task)} is pinned to ${task.nodeId}, although ${holders[0]?.name} has volume ${volume}`);
    }
  });
};

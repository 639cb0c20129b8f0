/** A pinned task starts only on its own files, and alone. */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { allOf, type Invariant, isLive, reasonOf, taskName } from "./observer.ts";
import { groupOf, joinsItsReplicas, meetsConstraints, mountSourceOf } from "./specs.ts";

/** Longer than the runtime takes from the check to the start of the process. */
const START_MS = 1_000;
/** Longer than the result of a search is used. */
const SEARCH_MS = 25_000;

const pinnedTasksAwaitTheirDisk: Invariant = (swarm, fail) => {
  const sharesWithSlot = (task: Task, slot = 1) =>
    swarm
      .historyOf(task.serviceId)
      .some(
        (other) =>
          other.slot === BigInt(slot) && other.nodeId === task.nodeId && mountSourceOf(other) === mountSourceOf(task),
      );
  const find = () =>
    swarm.running.flatMap((container) => {
      const task = swarm.taskOf(container);
      const lostAt = swarm.cluster.host(container.host).machine.unmounted.get(mountSourceOf(task)) ?? Infinity;
      // A release gives up the slot's data, also for the replicas and services that share it, and resets the node's record.
      const isReleased = swarm.operator.history.some(
        (operation) =>
          operation.do === "release" &&
          operation.at >= lostAt - START_MS &&
          (task.serviceAnnotations?.name === `app_${operation.service}`
            ? task.slot === BigInt(operation.slot ?? 1) ||
              joinsItsReplicas(task) ||
              sharesWithSlot(task, operation.slot)
            : groupOf(swarm, task).some(({ spec }) => spec?.annotations?.name === `app_${operation.service}`)),
      );
      if (isReleased) return [];
      const isBare = swarm.intentOf(task).definition.stay && (container.startedAt ?? 0) > lostAt + START_MS;
      return isBare ? `${taskName(task)} runs on the bare mount point of ${mountSourceOf(task)}` : [];
    });
  swarm.onLasting(0, find, fail, () => true);
};

/** Two writers never wait for each other. */
const oneWriterRuns: Invariant = (swarm, fail) => {
  const awaitedBy = (service: Service | undefined) => {
    const tasks = swarm.view.tasksOfService(service?.id ?? "").filter(isLive);
    const names = tasks.map((task) => /^waiting for service (\w+), which writes/.exec(reasonOf(task))?.[1]);
    return names.includes(undefined) ? undefined : swarm.view.byName("service", names[0] ?? "");
  };
  const find = () =>
    swarm.view
      .all("service")
      .filter((service) => awaitedBy(awaitedBy(service))?.id === service.id)
      .map(({ spec }) => `${spec?.annotations?.name} and another writer wait for each other`);
  swarm.onLasting(5_000, find, fail);
};

/** `noWriteIsLost` covers the current copy, `oneWriter` the predecessor, and `aDatabaseHasOneServer` other services. */
export const aPinnedTaskStartsOnItsOwnFilesAndAlone = allOf(pinnedTasksAwaitTheirDisk, oneWriterRuns);

export const firstPinsFindTheirVolume: Invariant = (swarm, fail) => {
  const filledAt = new Map<symbol | undefined, number>();
  const everPinned = new Set<string>();
  swarm.cluster.rowWrites.on(({ container, volume, rows }) => {
    if (rows === 1) filledAt.set(swarm.cluster.host(container.host).machine.volumes.get(volume), swarm.now);
    if (swarm.intentOf(swarm.taskOf(container)).definition.stay) everPinned.add(volume);
  });
  swarm.onAssignment((task) => {
    const volume = mountSourceOf(task);
    const pins = swarm.pins.filter(({ source }) => source === volume);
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
    const firstSlot = swarm.serviceOf(task)?.spec?.mode.case === "replicatedJob" ? 0n : 1n;
    if (task.slot === firstSlot && holders.length > 0 && swarm.cluster.host(task.nodeId).disk.rowsOf(volume) === 0) {
      fail(`${taskName(task)} is pinned to ${task.nodeId}, although ${holders[0]?.name} has volume ${volume}`);
    }
  });
};

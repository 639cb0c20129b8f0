/** A drain or a rebalance that reports success has done what it says. */
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { type Invariant, isUp, stateOf, taskName } from "./observer.ts";

/** How long after a fault a node may still be reconnecting. */
const RECONNECT_MS = 10_000;

export const reportedSuccessIsTrue: Invariant = (swarm, fail) =>
  void swarm.operator.reports.on(({ nodeId, plan, progress: { moves, drained }, startedAt }) => {
    if (drained === false || moves.some(({ state }) => state === "failed" || state === "cancelled")) return;
    const left = swarm.running.find(
      (one) => swarm.taskOf(one).nodeId === nodeId && !swarm.predatesRestore(swarm.taskOf(one)),
    );
    if (left) fail(`${nodeId} is reported as drained, but ${taskName(swarm.taskOf(left))} runs there`);
    const isUndisturbed = swarm.operator.history.every(({ at }) => at < startedAt);
    const missing = plan?.moves.find(({ task }) => !moves.some((move) => move.task === task));
    if (missing && isUndisturbed) fail(`the report of a rebalance omits ${missing.task}`);
    for (const { task: slot, to } of moves.filter(({ state }) => state === "moved")) {
      const [service] = slot.split(".");
      const works = swarm.containers.values().some((container) => {
        const task = swarm.taskOf(container);
        const isOfSlot = task.slot === 0n ? task.serviceAnnotations?.name === service : swarm.slotOf(task) === slot;
        const hasFinished = container.status === "exited" && container.exitCode === 0;
        // It may have been hit by a fault that the managers have not heard of yet.
        const isUnreported =
          stateOf(task) === TaskState.RUNNING &&
          swarm.isAvailable(task.nodeId, 0) &&
          swarm.cluster.host(container.host).faultyUntil > (container.exitedAt ?? 0) - RECONNECT_MS;
        const serves = container.servingAt !== undefined && (container.exitCode !== 1 || isUnreported);
        return container.host === to && isOfSlot && (serves || hasFinished);
      });
      if (!works) fail(`${slot} is reported as moved to ${to}, where it has not worked`);
    }
  });

export const rebalanceWaitsForTheImage: Invariant = (swarm, fail) =>
  swarm.onTask((task, old) => {
    if (!task.move?.to || task.move.cancelled || !old || !isUp(old) || task.desiredState !== TaskState.SHUTDOWN) return;
    const container = swarm.containers.get(task.id);
    if (stateOf(task) !== TaskState.RUNNING || !container || !swarm.isAvailable(task.nodeId)) return;
    // An update may replace the task instead.
    if (swarm.operator.history.at(-1)?.do !== "rebalance") return;
    const hosts = [task.move.to, ...swarm.neighboursOf(task).after.flatMap(({ nodeId }) => nodeId || [])];
    const hasImage = (host: string) =>
      [container.image.id, container.request.config.Image].some((one) =>
        swarm.cluster.host(host).machine.images.find(one),
      );
    if (!hosts.some(hasImage)) fail(`a rebalance stops ${taskName(task)} before ${task.move.to} has its image`);
  });

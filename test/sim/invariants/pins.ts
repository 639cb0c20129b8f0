/** Neither a deploy nor a prune takes a pinned slot's pin, task or data away. */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { isGlobal, JOB } from "../scenario/workload.ts";
import {
  allOf,
  type Invariant,
  isLive,
  isPlaced,
  isUp,
  isWanted,
  neverOverdue,
  type Observer,
  reasonOf,
  taskName,
} from "./observer.ts";
import {
  awaitsItsData,
  containerSpecOf,
  hasTombstone,
  isHeldBack,
  isPaused,
  joinsItsReplicas,
  keepsReplicasApart,
  meetsConstraints,
  mountSourceOf,
  obstacleOn,
} from "./specs.ts";

/** Longer than any request takes. */
const REQUEST_MS = 60_000;

export const onlyUnpinEndsACommandsPin: Invariant = (swarm, fail) => {
  const pinnedAt = new Map<string, number>();
  swarm.cluster.restored.on(() => pinnedAt.clear());
  swarm.onService((service) => {
    const { definition } = swarm.intentOf(service);
    const name = service.spec?.annotations?.name ?? "";
    const since = pinnedAt.get(service.id) ?? pinnedAt.get(name);
    if (service.pinned) pinnedAt.set(service.id, swarm.now).set(name, swarm.now);
    else if (since !== undefined && !isGlobal(definition) && !swarm.didSince(since - REQUEST_MS, "unpin"))
      fail(`${name} has lost its pin`);
  });
};

const wasPinnedSince = (swarm: Observer, service: Service, at: number): boolean =>
  swarm.services.since(service.id, at).every((one) => one && swarm.intentOf(one).definition.stay);

const replacementsCanRun: Invariant = (swarm, fail) =>
  swarm.onNewTask((task, service) => {
    const replaced = swarm.neighboursOf(task).before.at(-1);
    if (!replaced || replaced.desiredState === TaskState.REMOVE || swarm.timesOf(replaced).givenUp < swarm.now) return;
    if (swarm.timesOf(replaced).running >= swarm.decidedSince || swarm.predatesRestore(replaced)) return;
    if (!wasPinnedSince(swarm, service, swarm.decidedSince) || !awaitsItsData(swarm, replaced, service)) return;
    if (swarm.recentNodes(replaced.nodeId).every((node) => !meetsConstraints(task.spec, node)))
      fail(`${taskName(replaced)} is replaced with ${taskName(task)}, which cannot run where its data is`);
  });

const waitsForDataAreShown = neverOverdue((swarm, task, service) => {
  if (isPaused(service) || isHeldBack(service)) return false;
  if (!isUp(task) || !swarm.isAvailable(task.nodeId) || swarm.neighboursOf(task).after.some(isLive)) return false;
  const says = (text = "") => text.includes("to be moved or released");
  const waits = awaitsItsData(swarm, task, service);
  if (waits === says(reasonOf(task)) && (!waits || says(service.updateStatus?.message))) return false;
  return `${taskName(task)} ${waits ? "waits" : "does not wait"} for its data, and shows "${reasonOf(task)}"`;
});

/** Only its own node can run a pinned slot, so no task without a pin takes the room that it needs there. */
export const pinnedSlotsKeepTheirRoom: Invariant = (swarm, fail) =>
  swarm.onAssignment((task) => {
    if (swarm.intentOf(task).definition.stay || swarm.intentOf(task).name === JOB) return;
    const node = swarm.view.get("node", task.nodeId);
    const placed = swarm.view.tasksOfNode(task.nodeId).filter(isPlaced);
    const others = placed.filter(({ id }) => id !== task.id);
    for (const { serviceName, slot, nodeId, provisional, source } of swarm.pins) {
      const service = nodeId === task.nodeId && !provisional && swarm.view.byName("service", serviceName);
      if (!service || service.jobStatus || service.stopped || service.startHold || service.id === task.serviceId)
        continue;
      const ofSlot = swarm.view.tasksOfService(service.id).filter((other) => other.slot === slot);
      const next = ofSlot.find(isWanted);
      if (!next || mountSourceOf(next) !== source || ofSlot.some(isPlaced)) continue;
      if (
        !wasPinnedSince(swarm, service, swarm.decidedSince) ||
        !swarm.historyOf(service.id).some((old) => old.slot === slot && swarm.containers.has(old.id))
      )
        continue;
      if (!obstacleOn(node, next, others) && obstacleOn(node, next, placed))
        fail(`${taskName(task)} takes the room of ${taskName(next)} on ${nodeId}`);
    }
  });

export const noTaskIsSentToATombstone: Invariant = (swarm, fail) =>
  swarm.onAssignment((task) => {
    const { name, definition } = swarm.intentOf(task);
    const source = mountSourceOf(task);
    if (name === JOB || isGlobal(definition) || !swarm.cluster.host(task.nodeId).machine.isSealed(source)) return;
    // The node may not have heard yet that a move back to it was committed.
    if (swarm.pins.some((pin) => pin.source === source && pin.nodeId === task.nodeId && !pin.provisional)) return;
    if (swarm.recentNodes(task.nodeId).every((node) => hasTombstone(node, source)))
      fail(`${taskName(task)} is assigned to ${task.nodeId}, from which volume ${source} has moved away`);
  });

export const deploysKeepPinnedSlotsRunning = allOf(replacementsCanRun, waitsForDataAreShown);

/** A new replica that shares a local volume goes to a node where another replica has it, never to an empty copy. */
export const newReplicasJoinSharedVolumes: Invariant = (swarm, fail) => {
  // An assignment writes its own pin, so it is judged by the pins before its commit.
  let earlierPins = swarm.pins;
  let latestPins = earlierPins;
  swarm.onAssignment((task) => {
    const service = swarm.serviceOf(task);
    if (!service || !joinsItsReplicas(task) || !wasPinnedSince(swarm, service, swarm.decidedSince)) return;
    // The label may have changed while the task waited.
    const hasLostLabel = ({ spec }: Service) => !joinsItsReplicas({ ...task, serviceAnnotations: spec?.annotations });
    if (swarm.recentServices(service.id).some((it) => keepsReplicasApart(it) || hasLostLabel(it))) return;
    const { definition } = swarm.intentOf(task);
    if (isGlobal(definition) || (definition.mount !== "volume" && definition.mount !== "shared volume")) return;
    const replicas = earlierPins.filter(
      ({ serviceName, source }) => serviceName === task.serviceAnnotations?.name && source === mountSourceOf(task),
    );
    const hasData = replicas.some(({ provisional }) => !provisional);
    if (hasData && !replicas.some(({ nodeId }) => nodeId === task.nodeId))
      fail(`${taskName(task)} is assigned to ${task.nodeId}, where no replica has volume ${mountSourceOf(task)}`);
  });
  const remember = () => {
    earlierPins = latestPins;
    latestPins = swarm.pins;
  };
  swarm.cluster.commits.on(remember);
  swarm.cluster.restored.on(remember);
};

/** Whether the service names exactly this task's image. A tag may have moved on to another. */
function needsImageOf(service: Service, task: Task, id: string): boolean {
  const spec = containerSpecOf(service.spec?.task);
  if (spec?.imagePin) return spec.imagePin.variants.some((variant) => variant.id === id);
  return spec?.image.includes("@") === true && spec.image === containerSpecOf(task.spec)?.image;
}

export const pruningSparesPinnedSlots: Invariant = (swarm, fail) =>
  void swarm.operator.prunes.on(({ nodeId, volumes, imageIds }) => {
    for (const pin of swarm.pins) {
      const service = swarm.view.byName("service", pin.serviceName);
      if (!service || pin.nodeId !== nodeId || pin.provisional) continue;
      const last = swarm
        .historyOf(service.id)
        .findLast((task) => task.slot === pin.slot && task.nodeId === nodeId && swarm.containers.has(task.id));
      if (!last || swarm.predatesRestore(last)) continue;
      // A node that is cut off knows what it received while it ran the task.
      const toldAt = swarm.isCalm() ? swarm.now - 1_000 : swarm.timesOf(last).created;
      if (!wasPinnedSince(swarm, service, toldAt)) continue;
      if (mountSourceOf(last) === pin.source && volumes.includes(pin.source))
        fail(`a prune deletes volume ${pin.source} of ${taskName(last)}`);
      const id = swarm.containers.get(last.id)?.image.id ?? "";
      const isNeeded = swarm.services.since(service.id, toldAt).every((one) => one && needsImageOf(one, last, id));
      if (isNeeded && imageIds.includes(id)) fail(`a prune deletes the image of ${taskName(last)}`);
    }
  });

/** "Check, then stop" in `docs/internals/slots.md`: an update gives up no working task for one that is known not to start. */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { isGlobal } from "../scenario/workload.ts";
import { isOnDrainedNode, mustStopAtOnce, onReplacement, wasWorking } from "./causes.ts";
import {
  allOf,
  awaitsRoom,
  type Invariant,
  isPlaced,
  isWanted,
  neverLasts,
  type Observer,
  REACTION_MS,
  taskName,
} from "./observer.ts";
import {
  differsFromSpec,
  fits,
  isRollingOut,
  isStateful,
  meetsConstraints,
  missingBindSource,
  obstacleOn,
} from "./specs.ts";

/** Reports each working task that an update stops before its replacement runs. */
function onCheckedStop(swarm: Observer, listener: (task: Task, replaced: Task, service: Service) => void): void {
  onReplacement(swarm, (task, replaced, service) => {
    if (!isRollingOut(service) || isWanted(replaced) || task.desiredState !== TaskState.READY) return;
    if (!wasWorking(swarm, replaced) || mustStopAtOnce(swarm, replaced) || isOnDrainedNode(swarm, replaced)) return;
    if (swarm.intentOf(service).definition.label === "skein.image.prefetch=false") return;
    if (swarm.cluster.leader?.isCurrentVersion && swarm.isCalm()) listener(task, replaced, service);
  });
}

const withSpec = (task: Task, { spec, endpoint }: Service): Task => ({
  ...task,
  spec: spec?.task,
  endpoint: endpoint && { ...endpoint, ports: spec?.endpoint?.ports ?? [] },
});

const replacementsHaveRoom: Invariant = (swarm, fail) =>
  onCheckedStop(swarm, (task, replaced, service) => {
    // A task that the new constraints exclude stops in its turn, with or without room.
    if (swarm.recentNodes(replaced.nodeId).some((node) => !meetsConstraints(service.spec?.task, node))) return;
    const isLeaving = (other: Task) =>
      other.serviceId !== service.id &&
      swarm.recentServices(other.serviceId).some((recent) => differsFromSpec(other, recent));
    const isStaying = (other: Task) =>
      isPlaced(other) && isWanted(other) && swarm.timesOf(other).running < swarm.decidedSince && !isLeaving(other);
    const hasRoom = (nodeId: string) => {
      const others = swarm.view.tasksOfNode(nodeId).filter(isStaying);
      return swarm.recentNodes(nodeId).some((node) => !obstacleOn(node, withSpec(task, service), others));
    };
    const nodeIds = task.nodeId === "" ? swarm.view.all("node").map(({ id }) => id) : [task.nodeId];
    if (!nodeIds.some(hasRoom)) fail(`${taskName(replaced)} stops, although no node can take ${taskName(task)}`);
  });

const replacementsHaveTheirBindSources: Invariant = (swarm, fail) => {
  const decidedAt = new Map<string, number>();
  onCheckedStop(swarm, (task, _replaced, { id }) => {
    // Without a node in view there is none to ask, and another update may take the one that was asked.
    const others = swarm.view.all("service").filter((service) => service.id !== id);
    if (!others.some(isRollingOut)) decidedAt.set(task.id, swarm.decidedSince);
  });
  swarm.onAssignment((task) => {
    const since = decidedAt.get(task.id);
    if (since === undefined || !swarm.isCalm()) return;
    if (swarm.operator.history.some(({ at }) => at > since + REACTION_MS) || swarm.didSince(since, "pause", "drain"))
      return;
    const missing = missingBindSource(swarm, task, task.nodeId);
    if (missing) fail(`a task has stopped for ${taskName(task)}, although ${task.nodeId} lacks ${missing}`);
  });
};

const waitsForRoomAreTrue = neverLasts(5_000, (swarm, task) => {
  const service = awaitsRoom(task) && swarm.serviceOf(task);
  if (!service) return false;
  const { definition } = swarm.intentOf(service);
  // A pin or a volume move may rule out any node.
  if (definition.stay || (isStateful(task) && swarm.view.all("cluster")[0]?.volumeMoves.length)) return false;
  const nodeIds = isGlobal(definition) ? [task.nodeId] : swarm.view.all("node").map(({ id }) => id);
  const free = nodeIds.find((nodeId) => fits(swarm, withSpec(task, service), nodeId));
  return free && `${taskName(task)} waits for room, although ${free} can take its update`;
});

export const updatesCheckFirst = allOf(replacementsHaveRoom, replacementsHaveTheirBindSources, waitsForRoomAreTrue);

/** Tasks are where their specs allow, and spread as Docker spreads them. */

import { isDeepStrictEqual } from "node:util";
import type { Node, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { describeSimVolume } from "../fakes/directories.ts";
import { hostNameOf } from "../fakes/hardware.ts";
import { JOB } from "../scenario/workload.ts";
import {
  type Invariant,
  isActive,
  isDraining,
  isLive,
  isPlaced,
  isSameVersion,
  isUp,
  isWanted,
  neverOverdue,
  type Observer,
  REACTION_MS,
  reasonOf,
  replicasOf,
  taskName,
} from "./observer.ts";
import { watchPenalties } from "./penalties.ts";
import {
  awaitsItsData,
  fits,
  groupOf,
  isOutdated,
  isVolumeTaken,
  joinsItsReplicas,
  keepsReplicasApart,
  meetsConstraints,
  missingBindSource,
  mountSourceOf,
  obstacleOn,
  pinsOf,
  recentTasksOn,
  reservationOf,
  wasJustWanted,
  zoneOf,
} from "./specs.ts";

export const placementHolds: Invariant = (swarm, fail) =>
  swarm.onAssignment((task) => {
    const placed = swarm.view.tasksOfNode(task.nodeId).filter((one) => one.id !== task.id && isPlaced(one));
    // A task takes over what its predecessor has reserved.
    const others = placed.filter(
      (one) =>
        isWanted(one) || ![task, ...placed].some((next) => next !== one && swarm.slotOf(next) === swarm.slotOf(one)),
    );
    const obstacles = swarm.recentNodes(task.nodeId).map((node) => obstacleOn(node, task, others));
    if (obstacles.every(Boolean)) fail(`${taskName(task)} is assigned to ${task.nodeId}, which ${obstacles.at(-1)}`);
    const units = task.assignedGenericResources.map(({ resource }) => resource);
    if (units.length !== (task.spec?.resources?.reservations?.generic.length ?? 0))
      fail(`${taskName(task)} gets ${units.length} generic resources`);
    const rival =
      units[0]?.case === "namedResourceSpec" &&
      others.find((one) => isDeepStrictEqual(one.assignedGenericResources, task.assignedGenericResources));
    if (rival) fail(`${taskName(task)} gets the generic resource of ${taskName(rival)}`);
  });

/** Whether the task is beside the only replica that its pinned service has had, whether or not that has written a file. */
function joinsSingleReplica(swarm: Observer, task: Task): boolean {
  const service = swarm.serviceOf(task);
  if (!service || keepsReplicasApart(service) || !swarm.intentOf(task).definition.stay) return false;
  const wasSingle = swarm.services.since(service.id, 0).some((stored) => stored && replicasOf(stored) === 1);
  const replicas = swarm.historyOf(service.id).filter((other) => other.id !== task.id && other.nodeId !== "");
  const isHere = (other: Task) => other.nodeId === task.nodeId && mountSourceOf(other) === mountSourceOf(task);
  return wasSingle && replicas.length > 0 && replicas.every(isHere);
}

function mayFollowData(swarm: Observer, task: Task): boolean {
  if (mountSourceOf(task) === "") return false;
  if (swarm.intentOf(task).name === JOB) return true;
  // A first pin goes to a node that already has files in the volume.
  const { machine } = swarm.cluster.host(hostNameOf(task.nodeId));
  if (swarm.intentOf(task).definition.stay && describeSimVolume(machine, mountSourceOf(task))?.files) return true;
  const { stay, multipleWriters } = swarm.intentOf(task).definition;
  if ((stay && (multipleWriters || groupOf(swarm, task).length > 0)) || joinsSingleReplica(swarm, task)) return true;
  const isRelated = (one: Task) =>
    swarm.slotOf(one) === swarm.slotOf(task) ||
    ((one.serviceId !== task.serviceId || joinsItsReplicas(task)) && mountSourceOf(one) === mountSourceOf(task));
  if (isVolumeTaken(swarm, task) || swarm.didSince(0, "restore")) return true;
  return swarm.tasks.values().some((one) => one.id !== task.id && isRelated(one));
}

/** By zone if the spec asks for that, then by the service's tasks on the node, then by all of its tasks. */
export const tasksAreSpread: Invariant = (swarm, fail) => {
  const mayBeAvoided = watchPenalties(swarm);
  const plannedAhead = watchStopFirstTurns(swarm);
  swarm.cluster.commits.on((changes) => {
    const assigned = changes.flatMap(({ kind, object, old }) =>
      kind === "task" && isPlaced(object) && old?.nodeId === "" ? object : [],
    );
    for (const task of assigned) {
      const isFree = (one: Task) => isSameVersion(one, task) && !mayFollowData(swarm, one) && !one.origin?.requestedAt;
      if (!swarm.isPrompt() || !assigned.every((one) => one.serviceId !== task.serviceId || isFree(one))) continue;
      const better = swarm.view
        .all("node")
        .find(
          ({ id }) =>
            id !== task.nodeId &&
            fits(swarm, task, id) &&
            !(plannedAhead.has(task.id) && (missingBindSource(swarm, task, id) || wasFullAtChoice(swarm, task, id))) &&
            !mayBeAvoided(task, id) &&
            isEmptier(swarm, task, id, assigned.length === 1 && !plannedAhead.has(task.id)),
        );
      if (better) fail(`${taskName(task)} is assigned to ${task.nodeId}, although ${better.id} has fewer tasks`);
    }
  });
};

/**
 * The tasks for which an update or a drain stops a running one first. Their node is chosen and checked before that, which
 * can be long before they are assigned.
 */
function watchStopFirstTurns(swarm: Observer): ReadonlySet<string> {
  const ids = new Set<string>();
  swarm.onTask((task, old) => {
    if (old || task.desiredState !== TaskState.READY || task.jobIteration) return;
    if (task.serviceAnnotations?.labels["skein.image.prefetch"] === "false") return;
    const isReplaced = (other: Task) => {
      const { running, ended, givenUp } = swarm.timesOf(other);
      const hasCause = !isSameVersion(other, task) || swarm.recentNodes(other.nodeId).some(isDraining);
      return hasCause && running <= swarm.now && Math.min(ended, givenUp) >= swarm.decidedSince;
    };
    if (swarm.neighboursOf(task).before.some(isReplaced)) ids.add(task.id);
  });
  return ids;
}

function wasFullAtChoice(swarm: Observer, task: Task, nodeId: string): boolean {
  const { created } = swarm.timesOf(task);
  const others = recentTasksOn(swarm, nodeId, created - REACTION_MS).filter(
    (other) => swarm.timesOf(other).created <= created,
  );
  return swarm.recentNodes(nodeId).some((node) => obstacleOn(node, task, others));
}

function isEmptier(swarm: Observer, task: Task, nodeId: string, comparesTotals: boolean): boolean {
  const atLeast = (id: string) =>
    swarm.view.tasksOfNode(id).filter((one) => one.id !== task.id && isPlaced(one) && isWanted(one));
  const atMost = (id: string) => recentTasksOn(swarm, id).filter((one) => wasJustWanted(swarm, one));
  const replicas = (tasks: Task[]) => tasks.filter(({ serviceId }) => serviceId === task.serviceId).length;
  if (task.spec?.placement?.preferences.length) {
    if (swarm.didSince(swarm.decidedSince, "change zone")) return false;
    const zone = (id: string) =>
      swarm.view.all("node").flatMap((node) => (zoneOf(node) === zoneOf(swarm.view.get("node", id)) ? node.id : []));
    if (!zone(nodeId).includes(task.nodeId))
      return replicas(zone(nodeId).flatMap(atMost)) < replicas(zone(task.nodeId).flatMap(atLeast));
  }
  const [there, here] = [atMost(nodeId), atLeast(task.nodeId)];
  return replicas(there) === replicas(here)
    ? comparesTotals && there.length < here.length
    : replicas(there) < replicas(here);
}

export const misplacedTasksAreEvicted = neverOverdue((swarm, task, service) => {
  const node = swarm.view.get("node", task.nodeId);
  if (!isUp(task) || !isActive(node) || meetsConstraints(task.spec, node)) return false;
  if (awaitsItsData(swarm, task, service)) return false;
  // A change of the spec is left to its update.
  const since = swarm.nodes.lastBecame(task.nodeId, (one) => zoneOf(one) === zoneOf(node));
  if (swarm.services.since(service.id, since).some((one) => meetsConstraints(one?.spec?.task, node))) return false;
  return `${taskName(task)} stays on ${task.nodeId}, which no longer meets its constraints`;
});

/** Whether the task needs the room that another pinned slot keeps on the node between two of its tasks. */
function takesKeptRoom(swarm: Observer, task: Task, nodeId: string): boolean {
  const isPinnedHere = (one: Task) => pinsOf(swarm, one).some((pin) => pin.nodeId === nodeId && !pin.provisional);
  if (isPinnedHere(task)) return false;
  const placed = swarm.view.tasksOfNode(nodeId).filter(isPlaced);
  const awaited = swarm.view
    .all("task")
    .filter((one) => isWanted(one) && isPinnedHere(one))
    .filter((one) => !placed.some(({ serviceId, slot }) => serviceId === one.serviceId && slot === one.slot));
  return obstacleOn(swarm.view.get("node", nodeId), task, [...placed, ...awaited]) !== undefined;
}

export const refusalsAreTrue = neverOverdue((swarm, task) => {
  const reason = reasonOf(task);
  if (!isLive(task) || !reason.startsWith("no suitable node")) return false;
  const moves = swarm.view.all("cluster")[0]?.volumeMoves ?? [];
  if (swarm.intentOf(task).name === JOB)
    return moves.length === 0 && `${taskName(task)} does not name the volume that it waits for`;
  const lacking = reason.toLowerCase().match(/\b(?:cpu|memory|gpu)/g) ?? [];
  if (lacking.some((one) => one !== reservationOf(task)))
    return `${taskName(task)} has not reserved all of this: ${reason}`;
  // Only a search shows that an external volume needs no pin.
  const { stay, mount } = swarm.intentOf(task).definition;
  const maySearch = stay || mount === "external volume";
  // The search before a first pin waits 4 s for the host's former node, and the task keeps its status meanwhile.
  if (maySearch && swarm.didSince(swarm.now - 8_000, "rejoin")) return false;
  const node = swarm.view
    .all("node")
    .find(({ id }) => (task.nodeId || id) === id && fits(swarm, task, id) && !takesKeptRoom(swarm, task, id));
  // It waits as long for a node that has just returned.
  if (!node || (maySearch && !swarm.isAvailable(node.id, 4_000))) return false;
  return `${taskName(task)} has ${reason}, although ${node.id} could take it`;
});

/** After the planned moves, no further one would improve a service's spread, or else the nodes' totals. */
export const rebalancesEvenOutTheSpread: Invariant = (swarm, fail) =>
  void swarm.operator.plans.on(({ moves, kept }) => {
    const nodes = swarm.view.all("node");
    const tasks = swarm.view.all("task").filter(isUp);
    const isSettled = (task: Task) => {
      const { running, ended, givenUp } = swarm.timesOf(task);
      return [running, ended, givenUp].every((at) => at < swarm.decidedSince || at === Infinity);
    };
    const isQuiet =
      swarm.isPrompt() &&
      swarm.tasks.values().every(isSettled) &&
      nodes.every(({ id }) => swarm.recentNodes(id).length === 1);
    const isStarting = (task: Task) =>
      isLive(task) && !isUp(task) && isPlaced(task) && !moves.some((move) => move.task === swarm.slotOf(task));
    if (!isQuiet || swarm.view.all("task").some(isStarting)) return;
    const hostOf = (task: Task) =>
      moves.find((move) => move.task === swarm.slotOf(task))?.to ?? hostNameOf(task.nodeId);
    const tasksOn = ({ id }: Node) => tasks.filter((task) => hostOf(task) === hostNameOf(id));
    for (const from of nodes.filter(isActive)) {
      for (const task of tasksOn(from)) {
        const service = swarm.serviceOf(task);
        const isKept = kept.some((one) => one.service === task.serviceAnnotations?.name);
        if (!service || isKept || isOutdated(task, service)) continue;
        if (swarm.intentOf(task).definition.mode || reservationOf(task)) continue;
        const replicasOn = (...some: Node[]) =>
          some.flatMap(tasksOn).filter(({ serviceId }) => serviceId === service.id).length;
        const inZone = (node: Node) => replicasOn(...nodes.filter((one) => zoneOf(one) === zoneOf(node)));
        const gainOn = (to: Node) =>
          (task.spec?.placement?.preferences.length && zoneOf(to) !== zoneOf(from) && inZone(from) - 1 - inZone(to)) ||
          replicasOn(from) - 1 - replicasOn(to) ||
          tasksOn(from).length - 1 - tasksOn(to).length;
        const better = nodes.find((to) => gainOn(to) > 0 && !obstacleOn(to, task, tasksOn(to)));
        if (better) fail(`a rebalance leaves ${taskName(task)} on ${from.id}, although ${better.id} has fewer tasks`);
      }
    }
  });

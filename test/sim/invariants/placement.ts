/** Tasks are where their specs allow, and spread as Docker spreads them. */
import { isDeepStrictEqual } from "node:util";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { JOB } from "../scenario/workload.ts";
import {
  hasFailed,
  type Invariant,
  isActive,
  isLive,
  isPlaced,
  isSameVersion,
  isUp,
  isWanted,
  type Observer,
  reasonOf,
  taskName,
} from "./observer.ts";
import { containerSpecOf, fits, meetsConstraints, obstacleOn, recentTasksOn, wasJustWanted, zoneOf } from "./specs.ts";

/** The scheduler avoids a node after this many failures. */
const MAX_FAILURES = 5;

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

/** By zone if the spec asks for that, then by the service's tasks on the node, then by all of its tasks. */
export const tasksAreSpread: Invariant = (swarm, fail) =>
  void swarm.cluster.commits.on((changes) => {
    const assigned = changes.flatMap(({ kind, object, old }) =>
      kind === "task" && isPlaced(object) && old?.nodeId === "" ? object : [],
    );
    for (const task of assigned) {
      const history = swarm.historyOf(task.serviceId);
      const isFree = (one: Task) =>
        isSameVersion(one, task) && !containerSpecOf(one.spec)?.mounts[0]?.source && one.preferredNodeId === "";
      if (!swarm.isPrompt() || !assigned.every((one) => one.serviceId !== task.serviceId || isFree(one))) continue;
      const better = swarm.view
        .all("node")
        .find(
          ({ id }) =>
            id !== task.nodeId &&
            fits(swarm, task, id) &&
            history.filter((one) => one.nodeId === id && hasFailed(one)).length < MAX_FAILURES &&
            isEmptier(swarm, task, id, assigned.length === 1),
        );
      if (better) fail(`${taskName(task)} is assigned to ${task.nodeId}, although ${better.id} has fewer tasks`);
    }
  });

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

export const misplacedTasksAreEvicted: Invariant = (swarm, fail) =>
  swarm.onOverdue(
    (service) =>
      swarm.view.tasksOfService(service.id).flatMap((task) => {
        const node = swarm.view.get("node", task.nodeId);
        if (!isUp(task) || !isActive(node) || meetsConstraints(task.spec, node)) return [];
        // A change of the spec is left to its update.
        const since = swarm.nodes.lastBecame(task.nodeId, (one) => zoneOf(one) === zoneOf(node));
        if (swarm.services.since(service.id, since).some((one) => meetsConstraints(one?.spec?.task, node))) return [];
        return `${taskName(task)} stays on ${task.nodeId}, which no longer meets its constraints`;
      }),
    fail,
  );

export const refusalsAreTrue: Invariant = (swarm, fail) =>
  swarm.onOverdue(
    (service) =>
      swarm.view.tasksOfService(service.id).flatMap((task) => {
        if (!isLive(task) || !reasonOf(task).startsWith("no suitable node") || swarm.intentOf(task).name === JOB)
          return [];
        const node = swarm.view.all("node").find(({ id }) => (task.nodeId || id) === id && fits(swarm, task, id));
        return node ? `${taskName(task)} has ${reasonOf(task)}, although ${node.id} could take it` : [];
      }),
    fail,
  );

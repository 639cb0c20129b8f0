/** Nodes fetch an image before a task stops for it, and only where that is useful. */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { mustStopAtOnce, onReplacement, wasWorking } from "./causes.ts";
import {
  awaitsImage,
  type Invariant,
  isActive,
  isWanted,
  neverLasts,
  type Observer,
  reasonOf,
  taskName,
} from "./observer.ts";
import { containerSpecOf, meetsConstraints } from "./specs.ts";

const isOptedOut = (swarm: Observer, task: Task): boolean =>
  swarm.intentOf(task).definition.label === "skein.image.prefetch=false";

/** A node's own image of the tag may stand in for the deployed one. */
function hasImage(swarm: Observer, task: Task): boolean {
  const { image = "", imagePin, registryImage } = containerSpecOf(task.spec) ?? {};
  const names = [image, ...(imagePin?.variants.map(({ id }) => id) ?? [])];
  if (registryImage?.digest) names.push(`${image}@${registryImage.digest}`);
  return names.some((name) => swarm.cluster.host(task.nodeId).machine.images.find(name));
}

export const imagesComeFirst: Invariant = (swarm, fail) => {
  /** By the ID of a stop-first replacement. */
  const turns = new Map<string, { replaced: Task; decidedAt: number }>();
  onReplacement(swarm, (task, replaced) => {
    const isTurn = wasWorking(swarm, replaced) && !mustStopAtOnce(swarm, replaced) && !task.origin?.requestedAt;
    const isRetry = isWanted(replaced) && swarm.neighboursOf(replaced).after.length > 1;
    if (!isTurn || isRetry || task.desiredState !== TaskState.READY || isOptedOut(swarm, task)) return;
    if (swarm.cluster.leader?.isCurrentVersion && !swarm.wasLost(replaced.nodeId, swarm.decidedSince))
      turns.set(task.id, { replaced, decidedAt: swarm.decidedSince });
  });
  swarm.onAssignment((task) => {
    const turn = turns.get(task.id);
    if (!turn || hasImage(swarm, task)) return;
    const { replaced, decidedAt } = turn;
    const haveNodesChanged = swarm.view.all("node").some(({ id }) => {
      const versions = swarm.nodes.since(id, decidedAt);
      return versions.some(isActive) && !versions.every(isActive);
    });
    const wasPruned = swarm.didSince(decidedAt - 60_000, "prune", "keep pruning");
    if (haveNodesChanged || wasPruned || swarm.didSince(decidedAt, "change zone", "release", "restore")) return;
    // It had no node at its turn, unless it was waiting for what its predecessor had.
    if (swarm.wasJustRefused(task) && task.nodeId !== replaced.nodeId) return;
    fail(`${taskName(replaced)} stops before ${task.nodeId} has the image of ${taskName(task)}`);
  });
};

/** A request carries the service's credentials. */
export const onlyEligibleNodesFetch: Invariant = (swarm, fail) =>
  void swarm.cluster.imageRequests.on(({ nodeId, task }) => {
    const versions = swarm.nodes.since(nodeId, swarm.decidedSince - 2_000);
    if (isOptedOut(swarm, task) || !versions.some((node) => isActive(node) && meetsConstraints(task.spec, node)))
      fail(`${nodeId} is asked for the image of ${task.serviceAnnotations?.name}`);
  });

/** Longer than the slowest download, after a registry's silence. */
const MAX_FETCH_MS = 30_000;

export const fetchesEnd = neverLasts(MAX_FETCH_MS, (swarm, task) => {
  if (!awaitsImage(task) || reasonOf(task).includes("failed")) return false;
  return `${taskName(task)} is ${reasonOf(task)} of version ${swarm.serviceOf(task)?.specVersion?.index}`;
});

/** Which unpinned data `skein node drain --move-volumes` moves off a node, and which it cannot. This module is pure. */
import type { Node, Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { hasFeature } from "../../../specs/features.ts";
import { nameOf, nodeNameOf } from "../../../status/names.ts";
import type { Reader } from "../../../store/memory.ts";
import { accessedVolumes, isAccessTask } from "../../../volumes/access.ts";
import type { DrainVolumes } from "../../../volumes/move-views.ts";
import { anonymousPaths, nodeStorageOf, storageName } from "../../../volumes/storage.ts";
import { lastStarted } from "../../orchestrator/tasks/task.ts";
import { stays } from "../pins/pins.ts";
import { isDesiredRunning, isGlobal, isJob, isLost, isOver } from "../../tasks.ts";
import { unpinnedMembers } from "./members.ts";
import { slotKey } from "./record.ts";
import { pinCommandLine } from "./remedies.ts";
import { hasOneReplica, olderManager } from "./unpinned.ts";

/** Why no volume can leave the node, if that is so. The node is then drained without moving any. */
function swarmObstacle(node: Node, view: Reader): string | undefined {
  const canMove = (candidate: Node) => hasFeature(candidate, "volume-move");
  if (isLost(node)) return `node ${nodeNameOf(node)} is down`;
  const unable = [node, ...view.all("node").filter(({ managerStatus }) => managerStatus)].find(
    (candidate) => !canMove(candidate),
  );
  if (unable) return `${nodeNameOf(unable)} runs Docker or lacks rsync`;
  if (!view.all("node").some((other) => other.id !== node.id && canMove(other)))
    return "no other node can receive volumes";
  return olderManager(view);
}

function serviceObstacle(service: Service): string {
  if (isGlobal(service)) return "a global service's tasks do not change their node";
  if (isJob(service)) return "it is a job without a pin";
  if (hasOneReplica(service)) return "its task has not started with it on this node";
  return `it has several replicas and no pin; to move it, first run '${pinCommandLine(service)}'`;
}

function leftBy(
  task: Task,
  service: Service,
  obstacle: string | undefined,
): Omit<DrainVolumes["left"][number], "task">[] {
  const anonymous = anonymousPaths(task).map((path) => `the anonymous volume at ${path}`);
  // A pinned slot leaves no named storage behind: it is either moved, or causes the move to be refused.
  const written = stays(service) ? [] : nodeStorageOf(task).filter(({ writable }) => writable);
  const movable = new Set(accessedVolumes(task).map(({ source }) => source));
  const named = (isMovable: boolean) =>
    written.flatMap(({ source }) => (movable.has(source) === isMovable ? storageName(source) : []));
  return [
    ...(obstacle === undefined ? [] : [{ data: named(true), reason: obstacle }]),
    { data: named(false), reason: "only volumes without mount options can be moved" },
    { data: anonymous, reason: "every new task gets an empty one" },
  ].filter(({ data }) => data.length > 0);
}

export function unpinnedDrainVolumes(node: Node, view: Reader): DrainVolumes {
  const obstacle = swarmObstacle(node, view);
  const members = obstacle === undefined ? unpinnedMembers(node.id, view) : [];
  const moving = new Set(members.map(({ next }) => slotKey(next)));
  const left = [...Map.groupBy(view.tasksOfNode(node.id), slotKey)].flatMap(([key, tasks]) => {
    const live = tasks.filter((task) => isDesiredRunning(task) && !isOver(task));
    const task = lastStarted(live) ?? live[0];
    const service = task && view.get("service", task.serviceId);
    if (!task || !service || isAccessTask(task)) return [];
    const name = `${nameOf(service)}.${isGlobal(service) ? nodeNameOf(node) : task.slot}`;
    const reason = moving.has(key) ? undefined : (obstacle ?? serviceObstacle(service));
    return leftBy(task, service, reason).map((leftover) => ({ task: name, ...leftover }));
  });
  return {
    slots: members.map(({ service, next }) => ({
      service: nameOf(service),
      serviceId: service.id,
      slot: Number(next.slot),
      pinned: false,
    })),
    left: left.sort((a, b) => a.task.localeCompare(b.task)),
  };
}

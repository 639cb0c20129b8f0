/** The data that `skein node drain --move-volumes` leaves on a node, because no pin covers it. This module is pure. */
import type { Node, Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { nameOf, nodeNameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import { accessedVolumes, isAccessTask } from "../../../../volumes/access.ts";
import type { DrainVolumes } from "../../../../volumes/move-views.ts";
import { anonymousPaths, storageName } from "../../../../volumes/storage.ts";
import { lastStarted } from "../../plan/tasks/task.ts";
import { isDesiredRunning, isGlobal, isOver } from "../../../common/tasks.ts";
import { looseDirectories, uncoveredStorage } from "../../records/pinned.ts";
import { slotKey } from "../../records/move.ts";
import { pinCommandLine } from "./remedies.ts";

function leftBy(task: Task, service: Service): Omit<DrainVolumes["left"][number], "task">[] {
  const movable = new Set(accessedVolumes(task).map(({ source }) => source));
  const named = (isMovable: boolean) =>
    uncoveredStorage(task, service).flatMap(({ source }) =>
      movable.has(source) === isMovable ? storageName(source) : [],
    );
  const unpinned = isGlobal(service)
    ? "a global service's tasks do not change their node"
    : `it is not pinned; to move it, first run '${pinCommandLine(service)}'`;
  return [
    { data: named(true), reason: unpinned },
    { data: named(false), reason: "only volumes without mount options can be moved" },
    { data: looseDirectories(task, service).map(storageName), reason: "only volumes are copied" },
    {
      data: anonymousPaths(task).map((path) => `the anonymous volume at ${path}`),
      reason: "every new task gets an empty one",
    },
  ].filter(({ data }) => data.length > 0);
}

export function unpinnedData(node: Node, view: Reader): DrainVolumes["left"] {
  const left = [...Map.groupBy(view.tasksOfNode(node.id), slotKey).values()].flatMap((tasks) => {
    const live = tasks.filter((task) => isDesiredRunning(task) && !isOver(task));
    const task = lastStarted(live) ?? live[0];
    const service = task && view.get("service", task.serviceId);
    if (!task || !service || isAccessTask(task)) return [];
    const name = `${nameOf(service)}.${isGlobal(service) ? nodeNameOf(node) : task.slot}`;
    return leftBy(task, service).map((leftover) => ({ task: name, ...leftover }));
  });
  return left.sort((a, b) => a.task.localeCompare(b.task));
}

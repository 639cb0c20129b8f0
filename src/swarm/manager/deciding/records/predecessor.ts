/** Where the task that a new one replaces has written (`Task.predecessor`). This module is pure. */
import { type Task, type Predecessor, PredecessorSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { nodeStorageOf } from "../../../volumes/storage.ts";
import { hasStarted } from "../../common/tasks.ts";
import { create } from "@bufbuild/protobuf";

export const writtenSources = (task: Task): string[] =>
  nodeStorageOf(task).flatMap(({ source, writable }) => (writable ? source : []));

/**
 * The `predecessor` of the task that replaces this one. A task that is given up before its node has reported its start
 * does not count as the volume's last user, and neither does a successor that never took over.
 */
export function asPredecessor(task: Task): Predecessor | undefined {
  const sources = hasStarted(task) && !task.neverHeldSlot ? writtenSources(task) : [];
  const wasChecked = task.writerCheck !== undefined && task.status?.mounts?.database?.server !== "";
  return sources.length > 0
    ? create(PredecessorSchema, { nodeId: task.nodeId, sources, wasChecked })
    : task.predecessor;
}

/** Whether the task writes to storage that its predecessor has used on this node. */
export const followsDataTo = (task: Task, nodeId: string): boolean =>
  task.predecessor?.nodeId === nodeId &&
  writtenSources(task).some((source) => task.predecessor?.sources.includes(source));

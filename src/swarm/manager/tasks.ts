/** Questions about tasks that several loops of the manager ask. */
import type { Node, Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability } from "#proto/docker/swarmkit/specs_pb.js";
import { NodeStatus_State, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import type { StoreChange } from "../store/store.ts";

export const stateOf = (task: Task): TaskState => task.status?.state ?? TaskState.NEW;

/** Is to run (or, for a job, to finish), as far as its owner is concerned. */
export const isDesiredRunning = (task: Task): boolean => task.desiredState <= TaskState.COMPLETE;

/** Ended, one way or another. */
export const isOver = (task: Task): boolean => stateOf(task) > TaskState.RUNNING;

/** Handed to its node and not ended. */
export const isOnNode = (task: Task): boolean => stateOf(task) >= TaskState.ASSIGNED && !isOver(task);

/** A node that runs no tasks: gone, lost or drained. */
export function isInvalid(node: Node | undefined): boolean {
  return isLost(node) || isDrained(node);
}

export const isDrained = (node: Node | undefined): boolean => node?.spec?.availability === NodeSpec_Availability.DRAIN;

export function isLost(node: Node | undefined): boolean {
  return node === undefined || node.status?.state === NodeStatus_State.DOWN;
}

/** The id of the node that is lost or removed by this change. */
export function lostBy({ action, kind, object, old }: StoreChange): string | undefined {
  return kind === "node" && (action === "remove" || (isLost(object) && !isLost(old))) ? object.id : undefined;
}

/** The place a task fills in its service: its slot, or its node in global mode. */
export const slotOf = (task: Task): string => (task.slot > 0n ? String(task.slot) : task.nodeId);

export const isGlobal = (service: Service): boolean =>
  service.spec?.mode.case === "global" || service.spec?.mode.case === "globalJob";

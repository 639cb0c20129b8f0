/**
 * A pinned slot can run on one node only, so it keeps its reservations and host ports there between two of its tasks.
 * Otherwise a task that was pending would keep them. This module is pure.
 */
import type { Task, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { nameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import { pinsOfName } from "../../records/volume.ts";
import { hostPorts, type NodeSet } from "../../scheduler/nodes.ts";
import { placeTasks } from "../../scheduler/place.ts";
import { isDesiredRunning, isJob, isOnNode } from "../../../common/tasks.ts";
import { coveredStorage, stays } from "../../records/pinned.ts";

export function needsRoom(task: Task): boolean {
  const { nanoCpus, memoryBytes, generic = [] } = task.spec?.resources?.reservations ?? {};
  return Boolean(nanoCpus || memoryBytes) || generic.length + hostPorts(task).length > 0;
}

/** The pin of the data that the task's slot has written, if the task needs room beside it. */
export function roomPinOf(task: Task, view: Reader): VolumePin | undefined {
  const service = needsRoom(task) && view.get("service", task.serviceId);
  // The room of a service that is held back may be needed for what it waits for.
  if (!service || isJob(service) || service.stopped || service.startHold) return undefined;
  const sources = coveredStorage(task, service).map(({ source }) => source);
  return pinsOfName(nameOf(service), view).find(
    (pin) => pin.slot === task.slot && !pin.provisional && sources.includes(pin.source),
  );
}

/**
 * Books the room of each pinned slot that should run but has no task on its node, except for the tasks in `waiting`.
 * Returns the tasks in whose names it has booked, with their nodes.
 */
export function keepRoom(nodes: NodeSet, waiting: ReadonlySet<string>, view: Reader, now: number) {
  const services = view.all("service").filter((it) => stays(it) || pinsOfName(nameOf(it), view).length > 0);
  const tasks = services.flatMap(({ id }) => view.tasksOfService(id)).filter((task) => !isOnNode(task));
  return tasks.flatMap((task) => {
    const pin = isDesiredRunning(task) && !waiting.has(task.id) && roomPinOf(task, view);
    const info = pin && nodes.get(pin.nodeId);
    const isOfSlot = ({ serviceId, slot }: Task) => serviceId === task.serviceId && slot === task.slot;
    return info && !info.tasks.values().some(isOfSlot) ? placeTasks([task], nodes.all(), now, [info]).placements : [];
  });
}

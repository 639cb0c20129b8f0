/**
 * Finds the tasks that may write to a pinned task's directory under another name, as through a symbolic link or a
 * volume's `device`. Only the node can determine whether two names lead to one directory. This module is pure.
 */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { nameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import { type TaskStorage, storageName } from "../../../../volumes/storage.ts";
import { hasStarted, isDesiredRunning, isJob, isOnNode, isOver } from "../../../common/tasks.ts";
import { arePeers } from "../pins/groups.ts";
import { allowsMultipleWriters, mustWriteAlone } from "../pins/pinned.ts";
import { hasEverStarted } from "../pins/pins.ts";
import { allPins } from "../pins/records.ts";
import { commandKey, hasSameVariables, mountTargetOf, writtenStorage } from "./programs.ts";
import { secondWriterText, writerWaitText } from "./waits.ts";

/** Another service's task that runs the same program, if `own` and `theirs` are one directory. */
export interface PossibleWriter {
  readonly other: Task;
  readonly own: TaskStorage;
  readonly theirs: TaskStorage;
  /** Whether the task waits for it. Otherwise the message is a warning. */
  readonly holds: boolean;
  readonly message: string;
}

/** The tasks on the node, and the pending ones that will return to it. */
function tasksBoundTo(nodeId: string, view: Reader): Task[] {
  const names = new Set(allPins(view).flatMap((pin) => (pin.nodeId === nodeId ? pin.serviceName : [])));
  const pending = [...names]
    .flatMap((name) => view.tasksOfService(view.byName("service", name)?.id ?? ""))
    .filter((task) => task.nodeId === "" && isDesiredRunning(task) && task.predecessor?.nodeId === nodeId);
  return [...view.tasksOfNode(nodeId).filter((task) => isOnNode(task) || isDesiredRunning(task)), ...pending];
}

/** Of two new services, the one that was placed later waits. They must not wait for each other. */
const yieldsTo = (task: Task, { id }: Service): boolean =>
  (!hasStarted(task) || task.status?.held === true) &&
  (task.startCheck?.possibleTwins ?? []).some(({ serviceId, holds }) => holds && serviceId === id);

export function possibleWriters(task: Task, service: Service, nodeId: string, view: Reader): PossibleWriter[] {
  if (!mustWriteAlone(task, service)) return [];
  const isFirstStart = !hasEverStarted(service, view);
  const found = new Map<string, PossibleWriter>();
  for (const other of isFirstStart ? tasksBoundTo(nodeId, view) : view.tasksOfNode(nodeId).filter(isOnNode)) {
    if (other.serviceId === service.id || commandKey(other) !== commandKey(task)) continue;
    const owner = view.get("service", other.serviceId);
    if (yieldsTo(other, service) || (isOver(other) && (!owner || isJob(owner)))) continue;
    if (owner && (allowsMultipleWriters(owner) || arePeers(service, owner))) continue;
    const name = owner ? nameOf(owner) : (other.serviceAnnotations?.name ?? "");
    const holds = isFirstStart && hasSameVariables(task, other);
    for (const theirs of writtenStorage(other)) {
      const own = writtenStorage(task).find((storage) => mountTargetOf(storage) === mountTargetOf(theirs));
      if (!own || own.source === theirs.source) continue;
      const storage = `${storageName(own.source)} through ${storageName(theirs.source)}`;
      const message = holds
        ? writerWaitText(nameOf(service), name, storage)
        : secondWriterText(`${name}.${other.slot}`, storage);
      found.set(message, { other, own, theirs, holds, message });
    }
  }
  return [...found.values()];
}

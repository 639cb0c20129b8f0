/**
 * Makes a start-first successor wait for the ports on which its predecessor listens. The two may be on different nodes,
 * so the predecessor is sent the successor's ports, and reports those that it has closed. The successor waits for the
 * others, and for all until that report.
 */
import { isDeepStrictEqual } from "node:util";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { labelValue } from "../../../../base/labels/values.ts";
import { hasFeature } from "../../../specs/features.ts";
import { servedPorts } from "../../../specs/served-ports.ts";
import type { Reader } from "../../../store/memory.ts";
import type { StoreChange } from "../../../store/store.ts";
import { isLost, isOnNode, slotOf, stateOf, usesHostNetwork } from "../../common/tasks.ts";

/** A range may expose thousands of ports, and a report of them all would not fit into a task's status. */
const MAX_PORTS = 1024;

export type PortWait = Partial<Pick<Task, "awaitedPorts" | "successorPorts">>;

const isStartingFirst = (task: Task): boolean =>
  task.startFirst === true &&
  task.desiredState === TaskState.RUNNING &&
  isOnNode(task) &&
  stateOf(task) < TaskState.RUNNING;

function isServingAndReports(task: Task, store: Reader): boolean {
  if (task.desiredState !== TaskState.RUNNING || stateOf(task) !== TaskState.RUNNING || task.status?.ending)
    return false;
  const node = store.get("node", task.nodeId);
  return node !== undefined && !isLost(node) && hasFeature(node, "port-wait");
}

function portsOf(task: Task, store: Reader): number[] {
  const ports = new Set(servedPorts(task));
  const labels = store.get("service", task.serviceId)?.spec?.annotations?.labels;
  for (const { first, last } of labelValue(labels, "skein.expose") ?? [])
    for (let port = first; port <= last && ports.size < MAX_PORTS; port++) ports.add(port);
  return [...ports].slice(0, MAX_PORTS);
}

/** Returns the waits of a service's tasks, by their IDs. */
function waitsOf(serviceId: string, store: Reader): Map<string, PortWait> {
  const tasks = store.tasksOfService(serviceId);
  const successors = tasks.filter((task) => isStartingFirst(task) && !usesHostNetwork(task));
  const serving = successors.length > 0 ? tasks.filter((task) => isServingAndReports(task, store)) : [];
  const bySlot = new Map(serving.map((task) => [slotOf(task), task]));
  const waits = new Map<string, PortWait>();
  for (const successor of successors) {
    const predecessor = bySlot.get(slotOf(successor));
    const ports = predecessor ? portsOf(successor, store) : [];
    if (!predecessor || ports.length === 0) continue;
    const closed = new Set(predecessor.status?.closedPorts);
    waits.set(predecessor.id, { successorPorts: ports });
    waits.set(successor.id, { awaitedPorts: ports.filter((port) => !closed.has(port)) });
  }
  return waits;
}

export class PortWaits {
  /** Only the services that have a wait. */
  readonly #byService = new Map<string, Map<string, PortWait>>();

  constructor(store: Reader) {
    for (const { id } of store.all("service")) this.#update(id, store);
  }

  of({ id, serviceId }: Task): PortWait | undefined {
    return this.#byService.get(serviceId)?.get(id);
  }

  /** Call after each commit. Returns the tasks whose waits have changed. */
  changed(changes: readonly StoreChange[], store: Reader): Task[] {
    const services = new Set<string>();
    for (const { kind, action, object, old } of changes) {
      if (kind === "service") services.add(object.id);
      if (kind === "task" && (isStartingFirst(object) || this.#byService.has(object.serviceId)))
        services.add(object.serviceId);
      if (
        kind === "node" &&
        (action === "remove" || isLost(old) !== isLost(object) || old?.description !== object.description)
      )
        for (const { serviceId } of store.tasksOfNode(object.id)) services.add(serviceId);
    }
    return [...services].flatMap((id) => this.#update(id, store));
  }

  #update(serviceId: string, store: Reader): Task[] {
    const before = this.#byService.get(serviceId);
    const after = waitsOf(serviceId, store);
    if (after.size > 0) this.#byService.set(serviceId, after);
    else this.#byService.delete(serviceId);
    return [...new Set([...(before?.keys() ?? []), ...after.keys()])].flatMap(
      (id) => (!isDeepStrictEqual(before?.get(id), after.get(id)) && store.get("task", id)) || [],
    );
  }
}

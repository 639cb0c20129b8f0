/** Indexes a manager's tasks by service and by node. It is maintained only while there are watchers. */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import type { ControlApi, StoreObject } from "../../swarm/types.ts";

export type ControlChange = Parameters<Parameters<ControlApi["onChange"]>[0]>[0];

export const isTask = (object: StoreObject | undefined): object is Task =>
  object?.$typeName === "docker.swarmkit.v1.Task";

/** Only task ids are stored, so that the frequent state changes cost nothing. */
type Index = Map<string, Set<string>>;

export class TaskIndex {
  readonly #control: Pick<ControlApi, "task" | "tasks">;
  readonly #byService: Index = new Map();
  readonly #byNode: Index = new Map();

  constructor(control: Pick<ControlApi, "task" | "tasks">) {
    this.#control = control;
    for (const task of control.tasks()) this.#add(task);
  }

  ofService(id: string): Task[] {
    return this.#tasks(this.#byService.get(id));
  }

  ofNode(id: string): Task[] {
    return this.#tasks(this.#byNode.get(id));
  }

  #tasks(ids: ReadonlySet<string> = new Set()): Task[] {
    const found: Task[] = [];
    for (const id of ids) {
      const task = this.#control.task(id);
      if (task) found.push(task);
    }
    return found;
  }

  apply({ action, object, old }: ControlChange): void {
    if (!isTask(object)) return;
    if (isTask(old) && old.nodeId !== object.nodeId) drop(this.#byNode, old.nodeId, old.id);
    else if (isTask(old) && action === "update") return;
    if (action !== "remove") this.#add(object);
    else {
      drop(this.#byService, object.serviceId, object.id);
      drop(this.#byNode, object.nodeId, object.id);
    }
  }

  /** Skips attachment tasks, which only connect a standalone container to a network. */
  #add(task: Task): void {
    if (task.spec?.runtime.case === "attachment") return;
    put(this.#byService, task.serviceId, task.id);
    put(this.#byNode, task.nodeId, task.id);
  }
}

function put(index: Index, key: string, id: string): void {
  const known = index.get(key);
  if (known) known.add(id);
  else index.set(key, new Set([id]));
}

function drop(index: Index, key: string, id: string): void {
  const known = index.get(key);
  known?.delete(id);
  if (known?.size === 0) index.delete(key);
}

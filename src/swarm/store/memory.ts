/**
 * The store's in-memory tables and indexes. Objects are immutable: a new version is a new object, so readers may hold
 * on to them.
 */
import type { PinRecord, SlotRecord, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { type AnyObject, objectKinds, type ObjectKind, storedNameOf, type ObjectOf } from "./objects.ts";

/** Read access to a state of the store. */
export interface Reader {
  get<K extends ObjectKind>(kind: K, id: string): ObjectOf<K> | undefined;
  all<K extends ObjectKind>(kind: K): ObjectOf<K>[];
  /** Looks up by name, case-insensitively like SwarmKit. */
  byName<K extends ObjectKind>(kind: K, name: string): ObjectOf<K> | undefined;
  tasksOfService(serviceId: string): Task[];
  tasksOfNode(nodeId: string): Task[];
  slotsOfService(serviceId: string): SlotRecord[];
  /** The records that have a pin of the service with this name. */
  pinRecordsOfService(name: string): PinRecord[];
}

/** The objects for each key. Empty keys are removed. */
class Index<T extends AnyObject> {
  #sets = new Map<string, Map<string, T>>();

  set(key: string, object: T): void {
    if (!key) return;
    const set = this.#sets.get(key);
    if (set) set.set(object.id, object);
    else this.#sets.set(key, new Map([[object.id, object]]));
  }

  delete(key: string, id: string): void {
    const set = this.#sets.get(key);
    if (set?.delete(id) && set.size === 0) this.#sets.delete(key);
  }

  get(key: string): T[] {
    return [...(this.#sets.get(key)?.values() ?? [])];
  }
}

const serviceNamesIn = (record: PinRecord | undefined) => new Set(record?.pins.map(({ serviceName }) => serviceName));

export class ObjectTables implements Reader {
  #objects = new Map<ObjectKind, Map<string, AnyObject>>(objectKinds.map((kind) => [kind, new Map()]));
  #names = new Map<ObjectKind, Map<string, string>>(objectKinds.map((kind) => [kind, new Map()]));
  #byService = new Index<Task>();
  #byNode = new Index<Task>();
  #slots = new Index<SlotRecord>();
  #pinsByService = new Index<PinRecord>();

  get<K extends ObjectKind>(kind: K, id: string): ObjectOf<K> | undefined {
    return this.#objects.get(kind)?.get(id) as ObjectOf<K> | undefined;
  }

  all<K extends ObjectKind>(kind: K): ObjectOf<K>[] {
    return [...((this.#objects.get(kind)?.values() ?? []) as Iterable<ObjectOf<K>>)];
  }

  byName<K extends ObjectKind>(kind: K, name: string): ObjectOf<K> | undefined {
    const id = this.#names.get(kind)?.get(name.toLowerCase());
    return id === undefined ? undefined : this.get(kind, id);
  }

  tasksOfService(serviceId: string): Task[] {
    return this.#byService.get(serviceId);
  }

  tasksOfNode(nodeId: string): Task[] {
    return this.#byNode.get(nodeId);
  }

  slotsOfService(serviceId: string): SlotRecord[] {
    return this.#slots.get(serviceId);
  }

  pinRecordsOfService(name: string): PinRecord[] {
    return this.#pinsByService.get(name);
  }

  /** Puts an object in its table; returns the one it replaces. */
  put<K extends ObjectKind>(kind: K, object: ObjectOf<K>): ObjectOf<K> | undefined {
    const old = this.get(kind, object.id);
    if (old) this.#unindex(kind, old, object);
    this.#objects.get(kind)?.set(object.id, object);
    const name = storedNameOf(kind, object);
    if (name !== undefined) this.#names.get(kind)?.set(name, object.id);
    if (kind === "slot") this.#slots.set((object as SlotRecord).serviceId, object as SlotRecord);
    if (kind === "pin")
      for (const name of serviceNamesIn(object as PinRecord)) this.#pinsByService.set(name, object as PinRecord);
    if (kind === "task") {
      const task = object as Task;
      this.#byService.set(task.serviceId, task);
      this.#byNode.set(task.nodeId, task);
    }
    return old;
  }

  remove<K extends ObjectKind>(kind: K, id: string): ObjectOf<K> | undefined {
    const old = this.get(kind, id);
    if (!old) return undefined;
    this.#objects.get(kind)?.delete(id);
    this.#unindex(kind, old, undefined);
    return old;
  }

  #unindex(kind: ObjectKind, old: AnyObject, next: AnyObject | undefined): void {
    const name = storedNameOf(kind, old);
    const names = this.#names.get(kind);
    if (name !== undefined && names?.get(name) === old.id) names.delete(name);
    if (kind === "slot" && !next) this.#slots.delete((old as SlotRecord).serviceId, old.id);
    if (kind === "pin") {
      const left = serviceNamesIn(old as PinRecord).difference(serviceNamesIn(next as PinRecord | undefined));
      for (const name of left) this.#pinsByService.delete(name, old.id);
    }
    if (kind !== "task") return;
    const before = old as Task;
    const after = next as Task | undefined;
    if (before.serviceId !== after?.serviceId) this.#byService.delete(before.serviceId, before.id);
    if (before.nodeId !== after?.nodeId) this.#byNode.delete(before.nodeId, before.id);
  }
}

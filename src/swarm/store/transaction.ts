/**
 * A store transaction. Its reads see its own writes, which are invisible to others until the commit. The transactions
 * of a group commit share one overlay, and a failed one is rolled back to its starting point.
 */

import type { PinRecord, SlotRecord, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { conflict, notFound, SkeinError } from "../../base/errors.ts";
import type { Reader } from "./memory.ts";
import {
  type AnyObject,
  type ObjectKind,
  objectKinds,
  type ObjectOf,
  stamped,
  storedNameOf,
  versionOf,
} from "./objects.ts";
import { storesSlots } from "../specs/schema-version.ts";

export interface Transaction extends Reader {
  /** Adds an object. Its id and name must be unused. */
  create<K extends ObjectKind>(kind: K, object: ObjectOf<K>): ObjectOf<K>;
  /** Replaces an object; throws `update out of sequence` when it changed since it was read. */
  update<K extends ObjectKind>(kind: K, object: ObjectOf<K>): ObjectOf<K>;
  remove(kind: ObjectKind, id: string): void;
}

export class NameConflict extends SkeinError {
  constructor() {
    super("conflict", "name conflicts with an existing object");
  }
}

/** One write of a finished overlay. `base` is the object's version in the store, or 0 if it did not exist. */
export interface Write {
  readonly kind: ObjectKind;
  readonly id: string;
  readonly base: bigint;
  /** The new object, or undefined for a removal. */
  readonly object: AnyObject | undefined;
  /** The write changes only this manager's memory, where the object has the version 0. See `storesSlots`. */
  readonly isLocal?: true;
}

interface Undo {
  kind: ObjectKind;
  id: string;
  had: boolean;
  previous: AnyObject | undefined;
}

export class Overlay implements Transaction {
  readonly #base: Reader;
  readonly #now: number;
  /** The commit's expected revision. It only has to differ from all earlier versions. */
  readonly #version: bigint;
  #writes = new Map<ObjectKind, Map<string, AnyObject | undefined>>(objectKinds.map((kind) => [kind, new Map()]));
  #journal: Undo[] = [];

  constructor(base: Reader, now: number, version: bigint) {
    this.#base = base;
    this.#now = now;
    this.#version = version;
  }

  get<K extends ObjectKind>(kind: K, id: string): ObjectOf<K> | undefined {
    const writes = this.#writesOf(kind);
    return writes.has(id) ? (writes.get(id) as ObjectOf<K> | undefined) : this.#base.get(kind, id);
  }

  all<K extends ObjectKind>(kind: K): ObjectOf<K>[] {
    return this.#merge(kind, this.#base.all(kind), () => true);
  }

  byName<K extends ObjectKind>(kind: K, name: string): ObjectOf<K> | undefined {
    const key = name.toLowerCase();
    for (const object of this.#writesOf(kind).values()) {
      if (object && storedNameOf(kind, object) === key) return object as ObjectOf<K>;
    }
    const stored = this.#base.byName(kind, name);
    return stored && !this.#writesOf(kind).has(stored.id) ? stored : undefined;
  }

  tasksOfService(serviceId: string): Task[] {
    return this.#merge("task", this.#base.tasksOfService(serviceId), (task) => task.serviceId === serviceId);
  }

  tasksOfNode(nodeId: string): Task[] {
    return this.#merge("task", this.#base.tasksOfNode(nodeId), (task) => task.nodeId === nodeId);
  }

  slotsOfService(serviceId: string): SlotRecord[] {
    return this.#merge("slot", this.#base.slotsOfService(serviceId), (slot) => slot.serviceId === serviceId);
  }

  pinRecordsOfService(name: string): PinRecord[] {
    const hasPin = ({ pins }: PinRecord) => pins.some(({ serviceName }) => serviceName === name);
    return this.#merge("pin", this.#base.pinRecordsOfService(name), hasPin);
  }

  create<K extends ObjectKind>(kind: K, object: ObjectOf<K>): ObjectOf<K> {
    if (this.get(kind, object.id)) throw conflict("object already exists");
    const name = storedNameOf(kind, object);
    if (name !== undefined && this.byName(kind, name)) throw new NameConflict();
    return this.#write(kind, stamped(object, this.#now, this.#version, true));
  }

  update<K extends ObjectKind>(kind: K, object: ObjectOf<K>): ObjectOf<K> {
    const current = this.get(kind, object.id);
    if (!current) throw notFound("object does not exist");
    if (versionOf(current) !== versionOf(object)) throw conflict("update out of sequence");
    const name = storedNameOf(kind, object);
    if (name !== undefined && name !== storedNameOf(kind, current) && this.byName(kind, name)) {
      throw new NameConflict();
    }
    return this.#write(kind, stamped(object, this.#now, this.#version, false));
  }

  remove(kind: ObjectKind, id: string): void {
    if (!this.get(kind, id)) throw notFound("object does not exist");
    this.#remember(kind, id);
    this.#writesOf(kind).set(id, undefined);
  }

  /** Where the next transaction begins; for `rollback`. */
  mark(): number {
    return this.#journal.length;
  }

  rollback(mark: number): void {
    for (const { kind, id, had, previous } of this.#journal.splice(mark).reverse()) {
      if (had) this.#writesOf(kind).set(id, previous);
      else this.#writesOf(kind).delete(id);
    }
  }

  /** How many writes were made, for bounding a commit. */
  get size(): number {
    return this.#journal.length;
  }

  /** The net effect: one write per object. */
  writes(): Write[] {
    const result: Write[] = [];
    const keepsSlotsLocal = this.#writesOf("slot").size > 0 && !storesSlots(this);
    for (const kind of objectKinds) {
      for (const [id, object] of this.#writesOf(kind)) {
        const stored = this.#base.get(kind, id);
        if (!stored && !object) continue;
        const base = stored ? versionOf(stored) : 0n;
        const isLocal = kind === "slot" && base === 0n && (keepsSlotsLocal || !object);
        result.push({ kind, id, object, base, ...(isLocal && { isLocal }) });
      }
    }
    return result;
  }

  #write<K extends ObjectKind>(kind: K, object: ObjectOf<K>): ObjectOf<K> {
    this.#remember(kind, object.id);
    this.#writesOf(kind).set(object.id, object);
    return object;
  }

  #remember(kind: ObjectKind, id: string): void {
    const writes = this.#writesOf(kind);
    this.#journal.push({ kind, id, had: writes.has(id), previous: writes.get(id) });
  }

  #writesOf(kind: ObjectKind): Map<string, AnyObject | undefined> {
    return this.#writes.get(kind) ?? new Map();
  }

  #merge<K extends ObjectKind>(kind: K, stored: ObjectOf<K>[], keep: (object: ObjectOf<K>) => boolean): ObjectOf<K>[] {
    const writes = this.#writesOf(kind);
    if (writes.size === 0) return stored;
    const result = stored.filter((object) => !writes.has(object.id));
    for (const object of writes.values()) if (object && keep(object as ObjectOf<K>)) result.push(object as ObjectOf<K>);
    return result;
  }
}

/** A transaction that is never committed, in which a planner tries out changes. */
export const scratchOver = (view: Reader): Overlay => new Overlay(view, 0, 0n);

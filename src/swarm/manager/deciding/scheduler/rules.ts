/** What restricts tasks to some nodes beyond their spec, such as the location of their data. The scheduler knows only this of it. */
import type { Node, Task } from "#proto/docker/swarmkit/objects_pb.js";
import type { StoreChange } from "../../../store/store.ts";
import type { Transaction } from "../../../store/transaction.ts";
import type { NodeInfo, NodeSet } from "./nodes.ts";
import type { Placed } from "./place.ts";

/** The rules for one pass. They write nothing. */
export interface PassRules {
  /** Whether the task is placed before the others, and may use the room that is kept from them. */
  hasPrecedence(task: Task): boolean;
  /** Books that room, until the result is disposed. */
  keepRoomFrom(tasks: readonly Task[], nodes: NodeSet, now: number): Disposable;
  /** Whether the task goes to `placeAll` although it has a preferred node. */
  overridesPreference(task: Task): boolean;
  /** Why the task must stay off the node for now. */
  holdOn(task: Task, nodeId: string): string | undefined;
  /** Calls `placeTasks` for tasks of one service version, with the nodes that each is allowed. */
  placeAll(tasks: readonly Task[], all: NodeInfo[], now: number): Placed[];
}

/** The rules for a leader's term. */
export interface SchedulingRules {
  /** Returns whether the changes may help any pending task. */
  observe(changes: readonly StoreChange[]): boolean;
  /** Call this when a task is no longer pending. */
  forget(taskId: string): void;
  /** Calls `pass` with those of the tasks that may be placed, and returns its result. */
  runPass<T>(tasks: readonly Task[], pass: (due: Task[], rules: PassRules) => T): T;
  /** Call this in the transaction that assigns a task. Returns its new fields, or undefined if it may not go there after all. */
  assign(tx: Transaction, task: Task, node: Node): Partial<Task> | undefined;
  /** Call this once the pass is written. */
  finishPass(): Promise<void>;
  close(): void;
}

/**
 * The types of the model in docs/internals/slots.md. A slot is one replica's place in a service. It has a current task,
 * and during some replacements a successor. A cause is the reason for a replacement, and a turn is the permission to
 * begin it within the service's parallelism. `read-slot.ts` reads each from its record and its unfinished tasks.
 */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";

/** The causes that other parts of the manager supply (`evict.ts`). */
export type EvictionCause = "volume move" | "eviction" | "request";
/** The causes that replace a task immediately, regardless of the service's parallelism. */
export type UrgentCause = EvictionCause | "failover" | "restart";
/** A move takes a slot to another node, without its volumes. */
export type MoveCause = "drain" | "rebalance";
/** The causes that wait for their turn in the budget. */
export type PacedCause = "update" | "rollback" | MoveCause;

export const isMoveCause = (cause: UrgentCause | PacedCause | undefined): cause is MoveCause =>
  cause === "drain" || cause === "rebalance";

export type StopReason =
  | UrgentCause
  | PacedCause
  /** Another task of the slot takes its place. */
  | "superseded"
  /** It is the successor in a move that was cancelled. */
  | "move cancelled"
  /** It is the successor in a failover, and the node that was down has returned. */
  | "node returned"
  /** Its job's run was stopped, or another has begun. */
  | "run ended"
  /** Its slot or its service is no longer needed, or its spec was replaced before the first start. */
  | "removed";

/** The decision to stop a task. Only `stops.ts` creates these. */
export interface TaskStop {
  readonly task: Task;
  readonly reason: StopReason;
  /** What `service ps` shows with the task from then on. */
  readonly note?: string;
  /** Whether it is a successor that is given up, so that its slot stays with the task before it. */
  readonly isCancelled?: boolean;
  /** Whether that successor has exited and is not restarted. It remains the reason why the slot gets no other. */
  readonly isFinal?: boolean;
  /** Whether its successor takes over. */
  readonly isHandover?: boolean;
}

export type WaitReason =
  | { readonly for: "predecessor"; readonly predecessor: Task }
  | { readonly for: "prerequisite"; readonly text: string }
  /** `error` is why the last attempt failed. */
  | { readonly for: "image" | "check"; readonly node: string; readonly error?: string }
  /** The rollout's trial holds the update back. `service` is the service's name. */
  | { readonly for: "trial" | "failed trial"; readonly service: string }
  | { readonly for: "room"; readonly refusal: string }
  | { readonly for: "turn" | "delay" | "update" | "rest of the drain" | "drain deadline" | "own stop" }
  | { readonly for: "successor to run" | "successor's node" | "successor's image" };

/** What `service ps` shows for a task. */
export interface TaskWait {
  readonly task: Task;
  readonly reason: WaitReason;
}

/** Whether a slot needs an update to the service's spec. */
export type SlotUpdate =
  | "none"
  /** It is outdated, and is replaced in its turn. */
  | "due"
  /** It is outdated, and the update waits for its prerequisites, or for its data to be moved or released. */
  | "waiting"
  /** Its start-first successor has exited and is not restarted, so the old task serves until the next version. */
  | "failed";

/** What a slot passes on to its next task. */
export interface SlotHistory {
  /** Its number, or its node's ID in a global service. */
  readonly key: string;
  /** The fields of a new task that put it into this slot. */
  readonly place: Pick<Task, "slot" | "nodeId">;
  /** Its unfinished tasks, and the last one of its record, oldest first. */
  readonly tasks: readonly Task[];
}

interface SlotBase extends SlotHistory {
  readonly update: SlotUpdate;
  /** The tasks that this plan stops regardless of the service's parallelism. */
  readonly stops: readonly TaskStop[];
}

/** A slot without a task that should run. */
export type VacantSlot = SlotBase &
  (
    | { readonly phase: "empty" }
    | { readonly phase: "removed" }
    | { readonly phase: "finished"; readonly last: Task }
    | { readonly phase: "interrupted"; readonly last: Task; readonly cause: UrgentCause }
  );

export interface OccupiedSlot extends SlotBase {
  readonly phase: "waiting" | "starting" | "running" | "replacing";
  readonly current: Task;
  readonly successor?: Task | undefined;
  /** A successor that has just ended and gets another attempt. */
  readonly retry?: TaskStop | undefined;
  /** Why `current` is being replaced, or will be in its turn. */
  readonly cause: PacedCause | "failover" | undefined;
  /** Why the move that `current` records ends in this plan. */
  readonly cancelledMove?: string;
  /** The slot's tasks with the desired state READY that may start now. */
  readonly startable: readonly Task[];
  /** Why its tasks wait, apart from the budget. */
  readonly waits: readonly TaskWait[];
}

export type Slot = VacantSlot | OccupiedSlot;

export const isOccupied = (slot: Slot): slot is OccupiedSlot => "current" in slot;

/** The slot's current task, or the one that has just ended or finished. */
export const taskOf = (slot: Slot): Task | undefined =>
  isOccupied(slot) ? slot.current : "last" in slot ? slot.last : undefined;

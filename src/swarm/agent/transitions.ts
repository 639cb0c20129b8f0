/**
 * The state table of a task on a worker. Pure: `nextStep` returns the step for a state, and `settle` applies its
 * outcome. Each step is at most one controller call, and states never go backwards. (SwarmKit:
 * agent/exec/controller.go)
 *
 *   ASSIGNED -> ACCEPTED -> PREPARING -prepare-> READY -> STARTING -start-> RUNNING -wait-> COMPLETE
 *   STARTING -start-> COMPLETE (a clean exit before the task was ready)
 *   any of them -shutdown-> SHUTDOWN (desired >= SHUTDOWN)
 *   an error before STARTING -> REJECTED, from STARTING on -> FAILED
 */
import { create } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import {
  ContainerStatusSchema,
  PortStatusSchema,
  TaskState,
  type TaskStatus,
} from "#proto/docker/swarmkit/types_pb.js";
import type { TaskController } from "../types.ts";

/** The calls of a `TaskController` that move a task from one state to another. */
export type ControllerCall = "prepare" | "start" | "wait" | "shutdown";

export type TaskStep =
  /** Nothing to do until the task changes. */
  | { readonly kind: "rest" }
  /** Advance without calling the controller. */
  | { readonly kind: "advance"; readonly to: TaskState; readonly message: string }
  /** Advance when the controller call succeeds. */
  | { readonly kind: "call"; readonly call: ControllerCall; readonly to: TaskState; readonly message: string };

export type Outcome =
  | { readonly kind: "done" }
  /** The process exited cleanly while it was starting. */
  | { readonly kind: "completed" }
  | { readonly kind: "failed"; readonly error: string; readonly exitCode?: number | undefined }
  /** Retry the step later; `error` is shown meanwhile. */
  | { readonly kind: "retry"; readonly error: string }
  /** Like `retry`, for a task that has failed the check before a start. */
  | { readonly kind: "held"; readonly error: string }
  /** The step was cancelled because the task changed. */
  | { readonly kind: "cancelled" };

const rest: TaskStep = { kind: "rest" };

/**
 * The steps of the in-progress states PREPARING, STARTING and RUNNING. They complete even if the desired state has been
 * reached.
 */
const inProgressSteps: Partial<Record<TaskState, TaskStep>> = {
  [TaskState.PREPARING]: { kind: "call", call: "prepare", to: TaskState.READY, message: "prepared" },
  [TaskState.STARTING]: { kind: "call", call: "start", to: TaskState.RUNNING, message: "started" },
  [TaskState.RUNNING]: { kind: "call", call: "wait", to: TaskState.COMPLETE, message: "finished" },
};

/** The steps that are taken only if the desired state is higher. */
const idleSteps: Partial<Record<TaskState, TaskStep>> = {
  [TaskState.NEW]: { kind: "advance", to: TaskState.ACCEPTED, message: "accepted" },
  [TaskState.PENDING]: { kind: "advance", to: TaskState.ACCEPTED, message: "accepted" },
  [TaskState.ASSIGNED]: { kind: "advance", to: TaskState.ACCEPTED, message: "accepted" },
  [TaskState.ACCEPTED]: { kind: "advance", to: TaskState.PREPARING, message: "preparing" },
  [TaskState.READY]: { kind: "advance", to: TaskState.STARTING, message: "starting" },
};

const shutdown: TaskStep = { kind: "call", call: "shutdown", to: TaskState.SHUTDOWN, message: "shutdown" };

/** Whether the state is final. */
export function isTerminal(state: TaskState): boolean {
  return state >= TaskState.COMPLETE;
}

/** Whether the task is ending, or on its way to RUNNING without an error, so that the next state follows by itself. */
export function isTransitional({ state, err, ending }: TaskStatus, desired: TaskState): boolean {
  if (state === TaskState.RUNNING) return ending;
  return state < TaskState.RUNNING && err === "" && nextStep(state, desired).kind !== "rest";
}

/** The next step for a task in `state` with the desired state `desired`. */
export function nextStep(state: TaskState, desired: TaskState): TaskStep {
  if (isTerminal(state)) return rest;
  if (desired >= TaskState.SHUTDOWN) return shutdown;
  if (state > desired) return rest;
  const moving = inProgressSteps[state];
  if (moving) return moving;
  return state < desired ? (idleSteps[state] ?? rest) : rest;
}

/** The status of the task's container; see `TaskController.status`. */
export type KnownContainer = ReturnType<TaskController["status"]>;

/** The status after `step` had this `outcome`. Returns the same object if nothing changed. */
export function settle(
  status: TaskStatus,
  step: TaskStep,
  outcome: Outcome,
  at: { nowMs: number; runtime?: KnownContainer },
): TaskStatus {
  if (step.kind === "rest") return status;
  switch (outcome.kind) {
    case "cancelled":
      return status;
    case "done":
      return moved(status, { state: step.to, message: step.message, err: "" }, at);
    case "completed":
      return moved(status, { state: TaskState.COMPLETE, message: "finished", err: "" }, at);
    case "retry":
      return status.err === outcome.error ? status : moved(status, { err: outcome.error }, at);
    case "held":
      return status.err === outcome.error ? status : { ...moved(status, { err: outcome.error }, at), held: true };
    case "failed":
      return moved(status, { state: failure(status.state), err: outcome.error }, at, outcome.exitCode);
  }
}

/** The status of a task whose controller could not be created. */
export function rejected(status: TaskStatus, error: string, nowMs: number): TaskStatus {
  if (isTerminal(status.state)) return status;
  return moved(status, { state: failure(status.state), message: "resolving controller failed", err: error }, { nowMs });
}

/** The status of a task that was stopped externally although it should be running. */
export function ended(status: TaskStatus, reason: string, nowMs: number): TaskStatus {
  return isTerminal(status.state) ? status : moved(status, { state: failure(status.state), err: reason }, { nowMs });
}

/** An error is a rejection before STARTING, and a failure from then on. */
function failure(state: TaskState): TaskState {
  return state < TaskState.STARTING ? TaskState.REJECTED : TaskState.FAILED;
}

function moved(
  status: TaskStatus,
  change: { state?: TaskState; message?: string; err?: string },
  at: { nowMs: number; runtime?: KnownContainer },
  exitCode?: number,
): TaskStatus {
  const next: TaskStatus = {
    ...status,
    state: change.state ?? status.state,
    message: change.message ?? status.message,
    err: change.err ?? status.err,
    held: false,
    failingCheck: "",
    closedPorts: [],
    timestamp: timestampFromMs(at.nowMs),
  };
  if (next.state < status.state) throw new Error(`task state would go back from ${status.state} to ${next.state}`);
  if (change.state === TaskState.STARTING) next.startedAt = next.timestamp;
  if (next.state >= TaskState.STARTING && at.runtime) {
    const { containerId, pid, exitCode: known, ports } = at.runtime;
    const value = create(ContainerStatusSchema, { containerId, pid, exitCode: exitCode ?? known });
    next.runtimeStatus = { case: "container", value };
    next.portStatus = create(PortStatusSchema, { ports });
  }
  return next;
}

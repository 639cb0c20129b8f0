/** The container state machine: states and allowed transitions. */
import { conflict } from "../../base/errors.ts";

export type Status = "created" | "running" | "paused" | "restarting" | "exited" | "removing" | "dead";
export type Transition =
  "start" | "startFailed" | "pause" | "unpause" | "exit" | "exitToRestart" | "boot" | "cancelRestart" | "remove";

/**
 *   created ──start──▶ running ──exit──▶ exited ──start──▶ running
 *                      │  ▲ ▲ └─exitToRestart─▶ restarting ─start─▶ running
 *                 pause▼  │unpause                   └─cancelRestart─▶ exited
 *                      paused ──exit──▶ exited
 *   exited ──boot──▶ restarting: a restart policy after the daemon's start
 *   any stopped state ──remove──▶ removing
 *
 * dead: the creation failed, or an earlier version could not remove the container.
 */
export const transitions: Record<Status, Partial<Record<Transition, Status>>> = {
  created: { start: "running", startFailed: "created", remove: "removing" },
  running: { pause: "paused", exit: "exited", exitToRestart: "restarting" },
  paused: { unpause: "running", exit: "exited", exitToRestart: "restarting" },
  restarting: { start: "running", startFailed: "exited", cancelRestart: "exited", remove: "removing" },
  exited: { start: "running", startFailed: "exited", boot: "restarting", remove: "removing" },
  removing: {},
  dead: { remove: "removing" },
};

/** Returns the state after `transition`. Throws if the transition is not allowed. */
export function next(status: Status, transition: Transition): Status {
  const to = transitions[status][transition];
  if (to === undefined) throw conflict(`container is ${status}: it cannot ${transition}`);
  return to;
}

/** Whether the container has a process, possibly frozen. */
export const isRunningOrPaused = (status: Status): boolean => status === "running" || status === "paused";

/** Docker's notion of running: the container has a process, or its restart policy is about to start one. */
export const isActiveStatus = (status: Status): boolean => isRunningOrPaused(status) || status === "restarting";

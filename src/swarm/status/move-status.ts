/**
 * Computes the progress of a drain or a rebalance from the tasks in the store, as the API reports it. A "move" is the
 * replacement of one slot's task by a task on another node.
 */
import type { Node, Task, TaskOrigin } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeStatus_State, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { maxOf } from "../../base/collections/list.ts";
import { MOVE_RECOVERY_MS, TASK_REPORT_MS, timestampMs } from "../manager/common/defaults.ts";
import { moveMonitorMs } from "../manager/deciding/plan/tasks/task.ts";
import {
  exitReason,
  isDesiredRunning,
  isDrained,
  isLost,
  isOnNode,
  isOver,
  isReconnecting,
  isRefused,
  isToMove,
  stateOf,
  byAge,
  createdAt,
} from "../manager/common/tasks.ts";
import { stateLostByMove } from "../volumes/storage.ts";
import type { ControlApi } from "../types.ts";
import { labelValue } from "../../base/labels/values.ts";

export interface MoveView {
  /** `SERVICE.SLOT`, or `SERVICE.NODE` for a global service. */
  readonly task: string;
  readonly from: string;
  /** Empty until a node is chosen. */
  readonly to: string;
  /**
   * A move in progress is `waiting` for its turn, `starting` the replacement, or `stopping` the old task. The final
   * states are `moved`, `stopped` (there is no replacement), `pending` (the replacement has no node), `failed` and
   * `cancelled`.
   */
  readonly state: "waiting" | "starting" | "stopping" | "moved" | "stopped" | "pending" | "failed" | "cancelled";
  readonly detail: string;
  /** Set if the move has failed only because its node is down: how far the replacement has got. */
  readonly replacement?: Pick<MoveView, "state" | "detail">;
}

export interface MoveProgress {
  readonly moves: readonly MoveView[];
  readonly finished: boolean;
  readonly outcome: "waiting" | "succeeded" | "failed";
}

export interface DrainView extends MoveProgress {
  readonly node: string;
  readonly drained: boolean;
  /** When the tasks that have not moved are stopped, in RFC 3339. */
  readonly deadline?: string;
}

export interface RebalanceView {
  /** The planned moves. `interrupts` is true if the service has no running task during the move. */
  readonly moves: readonly (Pick<MoveView, "task" | "from" | "to"> & { readonly interrupts: boolean })[];
  /** The services whose tasks are never moved. */
  readonly kept: readonly { readonly service: string; readonly reason: string }[];
}

type Swarm = Pick<ControlApi, "node" | "nodes" | "tasks" | "service" | "previewRebalance">;

/** A replacement that is not running this long after the old task stopped is reported as failed. */
const START_TIMEOUT_MS = 600_000;

const hostOf = (swarm: Swarm, id: string): string => swarm.node(id)?.description?.hostname || id;
/** Whether the task has a slot number. Slot 0 usually means a global service, but a job's slots count from 0. */
const hasSlot = (swarm: Swarm, task: Task): boolean =>
  task.slot > 0n || swarm.service(task.serviceId)?.spec?.mode.case === "replicatedJob";
const slotName = (swarm: Swarm, task: Task): string =>
  `${task.serviceAnnotations?.name ?? ""}.${hasSlot(swarm, task) ? task.slot : hostOf(swarm, task.nodeId)}`;
const changedAt = (task: Task): number => timestampMs(task.status?.appliedAt ?? task.meta?.updatedAt);

interface SlotMove {
  readonly name: string;
  /** The id of the node that the slot leaves. */
  readonly from: string;
  /** The task that is being replaced, or undefined once it has been deleted from the history. */
  readonly old: Task | undefined;
  /** The tasks that followed the old task, oldest first. */
  readonly later: readonly Task[];
}

/** One drain or rebalance. `moves` selects the tasks that it replaces, and `caused` recognizes their replacements. */
interface Operation {
  readonly isDrain: boolean;
  readonly moves: (task: Task) => boolean;
  readonly caused: (origin: TaskOrigin) => boolean;
}

type MoveState = Pick<MoveView, "state" | "detail" | "replacement">;

/** `settledAt` is when the last of the operation's successful replacements started. */
function stateOfMove(
  { name, from, old, later }: SlotMove,
  isDrain: boolean,
  settledAt: number,
  swarm: Swarm,
  now: number,
): MoveState {
  const next = later.findLast(isDesiredRunning);
  const last = later.at(-1);
  const failure = (last && exitReason(last)) || (last?.origin?.failure ?? "");
  if (old?.move?.cancelled && !isDrain) return { state: "cancelled", detail: old.move.cancelled };
  if (old && isDesiredRunning(old)) {
    if (next && !isRefused(next)) return { state: "starting", detail: failure };
    return { state: "waiting", detail: old.waitReason };
  }
  if (old && isOnNode(old)) {
    if (!isLost(swarm.node(from))) return { state: "stopping", detail: "" };
    const stopped = { ...old, status: old.status && { ...old.status, state: TaskState.SHUTDOWN } };
    const replacement = stateOfMove({ name, from, old: stopped, later }, isDrain, settledAt, swarm, now);
    return { state: "failed", detail: "its node is down, so the task may still be running", replacement };
  }
  const result = next ?? last;
  if (result && hasSucceeded(result, swarm, now)) {
    if (result.nodeId === from) return { state: "cancelled", detail: failure || "it was replaced on the same node" };
    const lost = old && stateLostByMove(old);
    const warning = later.find((task) => task.volumeWarning)?.volumeWarning;
    return {
      state: "moved",
      detail: warning ?? (lost ? `data in ${lost} was not copied from ${hostOf(swarm, from)}` : ""),
    };
  }
  if (!next) return { state: failure ? "failed" : "stopped", detail: failure };
  if (isRefused(next) && !swarm.nodes().some(isReconnecting))
    return { state: isDrain && !failure ? "pending" : "failed", detail: next.status?.err ?? "" };
  if (isUp(next, swarm)) return { state: "starting", detail: failure };
  const stoppedAt = old ? changedAt(old) : timestampMs(next.origin?.begunAt);
  const keepsFailing = failure !== "" && createdAt(next) > Math.max(stoppedAt, settledAt) + MOVE_RECOVERY_MS;
  if (keepsFailing) return { state: "failed", detail: failure };
  if (now - Math.max(stoppedAt, createdAt(later[0] ?? next)) <= START_TIMEOUT_MS)
    return { state: "starting", detail: failure };
  return { state: "failed", detail: failure || "its replacement did not start within ten minutes" };
}

/** Whether the task is known to be running. Its status is current only while its node is connected. */
function isUp(task: Task, swarm: Swarm): boolean {
  const isConnected = swarm.node(task.nodeId)?.status?.state === NodeStatus_State.READY;
  return isDesiredRunning(task) && stateOf(task) === TaskState.RUNNING && isConnected;
}

/**
 * Whether a replacement has stayed up for the monitoring period, or has completed its work. The state alone does not
 * show that: without a health check, even a task that crashes immediately is RUNNING for a moment.
 */
function hasSucceeded(task: Task, swarm: Swarm, now: number): boolean {
  if (stateOf(task) === TaskState.COMPLETE) return task.desiredState > TaskState.RUNNING;
  // The leader's clock may be far ahead of this manager's.
  const since = (at: number) => Math.abs(now - at);
  const monitorMs = moveMonitorMs(swarm.service(task.serviceId));
  const hasReported = since(timestampMs(swarm.node(task.nodeId)?.connectedAt)) >= Math.min(monitorMs, TASK_REPORT_MS);
  return isUp(task, swarm) && hasReported && since(changedAt(task)) >= monitorMs;
}

function slotMoves(swarm: Swarm, { moves, caused }: Operation): SlotMove[] {
  const slotKey = (task: Task) =>
    `${task.serviceId} ${task.jobIteration?.index} ${hasSlot(swarm, task) ? task.slot : task.nodeId}`;
  const isCaused = ({ origin }: Task) => origin !== undefined && caused(origin);
  const tasks = swarm.tasks().filter(({ serviceId }) => serviceId !== "");
  const keys = new Set(tasks.filter((task) => moves(task) || isCaused(task)).map(slotKey));
  const slots = Map.groupBy(tasks.filter((task) => keys.has(slotKey(task))).sort(byAge), slotKey);
  return [...slots.values()].flatMap((slot): SlotMove | [] => {
    const old = slot.findLast((task) => moves(task) && isOnNode(task)) ?? slot.findLast(moves);
    const first = old ?? slot.find(isCaused);
    if (!first) return [];
    // A start-first update may have left an older task serving on another node.
    const later = slot.filter((task, at) => task !== old && (at >= slot.indexOf(first) || isDesiredRunning(task)));
    return { name: slotName(swarm, first), from: old?.nodeId ?? first.origin?.nodeId ?? "", old, later };
  });
}

/** Decides whether a drain or a rebalance has succeeded, has failed or still waits. */
export function outcomeOf(moves: readonly MoveView[]): MoveProgress["outcome"] {
  if (moves.some(({ state }) => ["waiting", "starting", "stopping"].includes(state))) return "waiting";
  return moves.some(({ state }) => state === "failed" || state === "cancelled") ? "failed" : "succeeded";
}

function progressOf(swarm: Swarm, operation: Operation, now: number): MoveProgress {
  const slots = slotMoves(swarm, operation);
  const started = slots.flatMap(({ later }) =>
    later.filter((task) => isUp(task, swarm) && hasSucceeded(task, swarm, now)),
  );
  const settledAt = maxOf(started.map(changedAt), 0);
  const moves = slots.map(
    (slot): MoveView => ({
      task: slot.name,
      from: hostOf(swarm, slot.from),
      to: hostOf(
        swarm,
        (slot.later.findLast(isDesiredRunning) ?? slot.later.at(-1))?.nodeId || (slot.old?.move?.to ?? ""),
      ),
      ...stateOfMove(slot, operation.isDrain, settledAt, swarm, now),
    }),
  );
  moves.sort((a, b) => a.task.localeCompare(b.task, "en", { numeric: true }));
  const outcome = outcomeOf(moves);
  return { moves, finished: outcome !== "waiting", outcome };
}

export function drainView(swarm: Swarm, node: Node, now: number): DrainView {
  const name = hostOf(swarm, node.id);
  if (!isDrained(node)) return { node: name, drained: false, moves: [], finished: true, outcome: "failed" };
  const since = node.drainedAt ? timestampMs(node.drainedAt) : Number.POSITIVE_INFINITY;
  const wasStopped = (task: Task) =>
    stateOf(task) === TaskState.SHUTDOWN &&
    task.desiredState === TaskState.SHUTDOWN &&
    timestampMs(task.meta?.updatedAt) >= since;
  const drain: Operation = {
    isDrain: true,
    moves: (task) =>
      task.nodeId === node.id && (isOnNode(task) || task.desiredState <= TaskState.RUNNING || wasStopped(task)),
    caused: ({ nodeId, begunAt }) => nodeId === node.id && timestampMs(begunAt) >= since,
  };
  const deadline =
    node.drainedAt &&
    new Date(since + labelValue(node.spec?.annotations?.labels, "skein.drain.deadline")).toISOString();
  return {
    node: name,
    drained: true,
    ...(deadline && { deadline }),
    ...progressOf(swarm, drain, now),
  };
}

export const lastRebalanceAt = (tasks: readonly Task[]): number =>
  maxOf(
    tasks.map(({ move, origin }) => Math.max(timestampMs(move?.requestedAt), timestampMs(origin?.requestedAt))),
    0,
  );

/** The moves of the latest rebalance, and the unfinished moves of earlier rebalances. */
export function rebalanceProgress(swarm: Swarm, now: number): MoveProgress {
  const latest = lastRebalanceAt(swarm.tasks());
  const caused = ({ requestedAt }: Pick<TaskOrigin, "requestedAt">) =>
    latest > 0 && timestampMs(requestedAt) === latest;
  const moves = (task: Task) =>
    task.move?.requestedAt !== undefined && (caused(task.move) || (isToMove(task) && !isOver(task)));
  return progressOf(swarm, { isDrain: false, moves, caused }, now);
}

export function rebalanceView(swarm: Swarm): RebalanceView {
  const { moves, kept } = swarm.previewRebalance();
  return {
    moves: moves
      .map(({ task, to, interrupts }) => ({
        task: slotName(swarm, task),
        from: hostOf(swarm, task.nodeId),
        to: hostOf(swarm, to),
        interrupts,
      }))
      .sort((a, b) => a.task.localeCompare(b.task, "en", { numeric: true })),
    kept: kept.map(({ serviceId, reason }) => ({
      service: swarm.service(serviceId)?.spec?.annotations?.name ?? serviceId,
      reason,
    })),
  };
}

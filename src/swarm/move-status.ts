/** The progress of a drain or a rebalance, as the API reports it. Pure. */
import type { Node, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { maxOf } from "../base/collections/list.ts";
import { drainDeadlineMs } from "./labels.ts";
import { timestampMs } from "./manager/defaults.ts";
import { byAge } from "./manager/orchestrator/task.ts";
import { isDesiredRunning, isDrained, isLost, isOnNode, isOver, isToMove, slotOf, stateOf } from "./manager/tasks.ts";
import type { ControlApi } from "./types.ts";

export interface MoveView {
  /** `SERVICE.SLOT`, or `SERVICE.NODE` for a global service. */
  readonly task: string;
  readonly from: string;
  /** Empty until a node is chosen. */
  readonly to: string;
  /**
   * In progress: `waiting` for its turn, `starting` its replacement, `stopping`. Final: `moved`; `stopped` without a
   * replacement; `pending`, whose replacement has no node; `failed`; `cancelled`.
   */
  readonly state: "waiting" | "starting" | "stopping" | "moved" | "stopped" | "pending" | "failed" | "cancelled";
  readonly detail: string;
}

export interface MoveProgress {
  readonly moves: readonly MoveView[];
  readonly finished: boolean;
}

export interface DrainView extends MoveProgress {
  readonly node: string;
  readonly drained: boolean;
  /** When the tasks that have not moved are stopped, in RFC 3339. */
  readonly deadline?: string;
}

export interface RebalanceView {
  /** `interrupts`: the service has no running task during the move. */
  readonly moves: readonly (Pick<MoveView, "task" | "from" | "to"> & { readonly interrupts: boolean })[];
  /** The services whose tasks are never moved. */
  readonly kept: readonly { readonly service: string; readonly reason: string }[];
}

type Swarm = Pick<ControlApi, "node" | "tasks" | "service" | "previewRebalance">;

/** A replacement that is not running this long after the old task stopped is reported as failed. */
const START_TIMEOUT_MS = 600_000;

const hostOf = (swarm: Swarm, id: string): string => swarm.node(id)?.description?.hostname || id;
const slotName = (swarm: Swarm, task: Task): string =>
  `${task.serviceAnnotations?.name ?? ""}.${task.slot > 0n ? task.slot : hostOf(swarm, task.nodeId)}`;
const slotKey = (task: Task): string => `${task.serviceId} ${task.jobIteration?.index} ${slotOf(task)}`;

/** `later` are the tasks that followed `old` in its slot, oldest first. */
function stateOfMove(old: Task, later: readonly Task[], swarm: Swarm, now: number): Pick<MoveView, "state" | "detail"> {
  const next = later.findLast(isDesiredRunning);
  const failure = later.findLast((task) => task.status?.err)?.status?.err ?? "";
  const isUp = next !== undefined && [TaskState.RUNNING, TaskState.COMPLETE].includes(stateOf(next));
  if (isDesiredRunning(old)) {
    const isCancelled = old.move?.cancelled && !isDrained(swarm.node(old.nodeId));
    if (isCancelled) return { state: "cancelled", detail: old.move?.cancelled ?? "" };
    return { state: next ? "starting" : "waiting", detail: failure };
  }
  if (isOnNode(old)) {
    return isLost(swarm.node(old.nodeId))
      ? { state: "failed", detail: "its node is down, so the task may still be running" }
      : { state: "stopping", detail: "" };
  }
  if (isUp) return { state: "moved", detail: next.volumeWarning };
  if (!next) return { state: failure ? "failed" : "stopped", detail: failure };
  if (next.nodeId === "" && next.status?.err) return { state: "pending", detail: next.status.err };
  return { state: now - timestampMs(old.meta?.updatedAt) > START_TIMEOUT_MS ? "failed" : "starting", detail: failure };
}

function progressOf(swarm: Swarm, isMoved: (task: Task) => boolean, now: number): MoveProgress {
  const tasks = swarm.tasks().filter(({ serviceId }) => serviceId !== "");
  const keys = new Set(tasks.filter(isMoved).map(slotKey));
  const slots = Map.groupBy(tasks.filter((task) => keys.has(slotKey(task))).sort(byAge), slotKey);
  const moves = [...slots.values()].flatMap((slot): MoveView | [] => {
    const old = slot.findLast((task) => isMoved(task) && isOnNode(task)) ?? slot.findLast(isMoved);
    if (!old) return [];
    const later = slot.slice(slot.indexOf(old) + 1);
    const to = later.findLast(isDesiredRunning)?.nodeId || (old.move?.to ?? "");
    return {
      task: slotName(swarm, old),
      from: hostOf(swarm, old.nodeId),
      to: hostOf(swarm, to),
      ...stateOfMove(old, later, swarm, now),
    };
  });
  moves.sort((a, b) => a.task.localeCompare(b.task, "en", { numeric: true }));
  return { moves, finished: !moves.some(({ state }) => ["waiting", "starting", "stopping"].includes(state)) };
}

export function drainView(swarm: Swarm, node: Node, now: number): DrainView {
  const name = hostOf(swarm, node.id);
  if (!isDrained(node)) return { node: name, drained: false, moves: [], finished: true };
  const since = node.drainedAt ? timestampMs(node.drainedAt) : Number.POSITIVE_INFINITY;
  const wasStopped = (task: Task) =>
    stateOf(task) === TaskState.SHUTDOWN &&
    task.desiredState === TaskState.SHUTDOWN &&
    timestampMs(task.meta?.updatedAt) >= since;
  const deadline = node.drainedAt && new Date(since + drainDeadlineMs(node.spec?.annotations?.labels)).toISOString();
  return {
    node: name,
    drained: true,
    ...(deadline && { deadline }),
    ...progressOf(swarm, (task) => task.nodeId === node.id && (isOnNode(task) || wasStopped(task)), now),
  };
}

/** The moves of the latest rebalance, and the unfinished ones of earlier ones. */
export function rebalanceProgress(swarm: Swarm, now: number): MoveProgress {
  const requestedAt = ({ move }: Task) => (move?.requestedAt ? timestampMs(move.requestedAt) : 0);
  const latest = maxOf(swarm.tasks().map(requestedAt), 0);
  const isMoved = (task: Task) =>
    requestedAt(task) > 0 && (requestedAt(task) === latest || (isToMove(task) && !isOver(task)));
  return progressOf(swarm, isMoved, now);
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

/**
 * Moves a replicated service's tasks off drained nodes, and to the nodes that a rebalance chose, by the service's update
 * order, parallelism and delay. Pure. All state is in the tasks, so a new leader continues where the last one stopped.
 *
 * Unlike an update, a move has no failure action: a replacement that fails leaves the service's spec alone.
 */
import { create } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { type Service, type Task, TaskMoveSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState, UpdateConfig_UpdateOrder } from "#proto/docker/swarmkit/types_pb.js";
import { maxOf } from "../../../base/collections/list.ts";
import { durationMs, timestampMs } from "../defaults.ts";
import { hasBegunMove, isDesiredRunning, isDrained, isLost, isToMove, stateOf } from "../tasks.ts";
import type { Actions } from "./actions.ts";
import type { OrchestratorInputs } from "./inputs.ts";
import { isPermanentlyStopped, slotsOf, stateSince } from "./plan.ts";
import { newTask } from "./task.ts";

/** A service's rebalance is cancelled if no move begins for this long, on top of the update delay. */
const STALL_MS = 600_000;

export function planMoves(service: Service, tasks: readonly Task[], world: OrchestratorInputs, actions: Actions): void {
  if (service.spec?.mode.case !== "replicated") return;
  const isOnDrainedNode = (task: Task) => isDrained(world.node(task.nodeId));
  if (!tasks.some((task) => isDesiredRunning(task) && (isToMove(task) || isOnDrainedNode(task)))) return;
  actions.followsProgress = true;
  const config = service.spec.update;
  const startFirst = config?.order === UpdateConfig_UpdateOrder.START_FIRST;
  const delayMs = durationMs(config?.delay, 0);
  const isStalled = hasStalled(tasks, delayMs, world, actions);
  const isServing = (task: Task) => stateOf(task) === TaskState.RUNNING && !isLost(world.node(task.nodeId));

  const cancel = (task: Task, cancelled: string) =>
    task.move && actions.moves.set(task.id, { ...task.move, cancelled });
  /** Why a task need not leave its node any longer; "" if it still does. */
  const reasonToStay = (task: Task): string => {
    if (isOnDrainedNode(task)) return "";
    if (!task.move?.to) return "its node is no longer drained";
    return isStalled ? "no replacement started within ten minutes" : "";
  };
  const replace = (task: Task, slot: readonly Task[]) => {
    const desiredState = startFirst ? TaskState.RUNNING : TaskState.READY;
    const fresh = actions.create(newTask({ service, slot: task.slot, nodeId: "", desiredState }, slot, world));
    const move = task.move && isToMove(task) ? task.move : create(TaskMoveSchema);
    fresh.preferredNodeId = move.to;
    actions.moves.set(task.id, { ...move, begunAt: timestampFromMs(world.wall) });
    if (!startFirst) actions.setDesired(task, TaskState.SHUTDOWN);
  };
  /** Advances a start-first move, whose old task still runs. */
  const advance = (old: Task, slot: readonly Task[]) => {
    const others = slot.filter((task) => task !== old && isDesiredRunning(task));
    const last = slot.at(-1);
    if (others.some(isServing)) actions.setDesired(old, TaskState.SHUTDOWN);
    else if (reasonToStay(old)) {
      for (const task of others) actions.giveUp(task, TaskState.SHUTDOWN);
      cancel(old, reasonToStay(old));
    } else if (others.length === 0 && last && !isPermanentlyStopped(service, last, world)) replace(old, slot);
  };

  /** The slots that count against the parallelism. */
  let busy = 0;
  const queue: [Task, Task[]][] = [];
  for (const slot of slotsOf([...tasks, ...actions.created]).values()) {
    const desired = slot.filter(isDesiredRunning);
    const [task] = desired;
    if (!task) continue;
    const old = desired.find(hasBegunMove);
    if (old) advance(old, slot);
    if (old || desired.length > 1) {
      busy++;
      continue;
    }
    if (!isServing(task)) {
      // Stopping another replica now would reduce the capacity further. A replica that never had a node is no loss.
      if (!startFirst && (slot.length > 1 || stateOf(task) >= TaskState.ASSIGNED)) busy++;
      continue;
    }
    const settledAt = delayMs > 0 ? stateSince(task, world) + delayMs : 0;
    if (isToMove(task) && reasonToStay(task)) cancel(task, reasonToStay(task));
    else if (settledAt > world.now) {
      busy++;
      actions.wake(settledAt);
    } else if (isToMove(task) || isOnDrainedNode(task)) queue.push([task, slot]);
  }
  const parallelism = Number(config ? config.parallelism : 1n) || Number.POSITIVE_INFINITY;
  // A drain has a deadline, so it goes first.
  queue.sort(([a], [b]) => Number(isOnDrainedNode(b)) - Number(isOnDrainedNode(a)) || Number(a.slot - b.slot));
  for (const [task, slot] of queue.slice(0, Math.max(0, parallelism - busy))) replace(task, slot);
}

function hasStalled(tasks: readonly Task[], delayMs: number, world: OrchestratorInputs, actions: Actions): boolean {
  const stamps = tasks.flatMap(({ move }) => (move?.to ? timestampMs(move.begunAt ?? move.requestedAt) : []));
  if (stamps.length === 0) return false;
  const latest = maxOf(stamps, 0);
  const at = world.since(`rebalance ${latest}`, latest) + delayMs + STALL_MS;
  if (at > world.now) actions.wake(at);
  return at <= world.now;
}

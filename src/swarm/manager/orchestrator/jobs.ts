/**
 * Plans jobs: services whose tasks run to completion. Each update starts a new iteration. Unfinished tasks of older
 * iterations are removed, and finished ones remain as history. Pure: (service, its tasks, nodes, time) -> actions.
 */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability } from "#proto/docker/swarmkit/specs_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { isStateful } from "../../storage.ts";
import { isAccessTask } from "../../volume-access.ts";
import { TASK_HISTORY } from "../defaults.ts";
import { type Constraint, parseConstraints } from "../scheduler/constraints.ts";
import { isInvalid, isOver, stateOf } from "../tasks.ts";
import type { Actions } from "./actions.ts";
import { assumedRunningUntil, awaitsNode } from "./failover.ts";
import type { OrchestratorInputs } from "./inputs.ts";
import { isEligible, stateSince } from "./plan.ts";
import { restartDelayMs, shouldRestart } from "./restarts.ts";
import { byAge, newTask } from "./task.ts";

const iterationOf = (object: { jobIteration?: { index: bigint } | undefined } | undefined) =>
  object?.jobIteration?.index ?? 0n;

export function planJob(service: Service, tasks: readonly Task[], world: OrchestratorInputs, actions: Actions): void {
  const iteration = iterationOf(service.jobStatus);
  const [current, old] = [
    tasks.filter((task) => iterationOf(task) === iteration),
    tasks.filter((task) => iterationOf(task) !== iteration),
  ];
  for (const task of [...old.filter((one) => !isOver(one)), ...surplus(service, old.filter(isOver), world)]) {
    actions.setDesired(task, TaskState.REMOVE);
  }
  const live = current.filter((task) => {
    if (task.desiredState > TaskState.COMPLETE) return false;
    const unfinished = !isOver(task) && (task.nodeId === "" || !isInvalid(world.node(task.nodeId)));
    if (unfinished || stateOf(task) === TaskState.COMPLETE || awaitsNode(service, task, world, actions)) return true;
    actions.setDesired(task, TaskState.SHUTDOWN);
    return false;
  });
  const mode = service.spec?.mode;
  if (mode?.case === "replicatedJob") {
    const completed = live.filter((task) => stateOf(task) === TaskState.COMPLETE).length;
    const running = live.length - completed;
    const total = Number(mode.value.totalCompletions);
    const concurrent = Number(mode.value.maxConcurrent) || total;
    const missing = Math.min(concurrent, total - completed) - running;
    const used = new Set(live.map((task) => task.slot));
    for (let slot = 0n, left = missing; left > 0 && slot < BigInt(total); slot++) {
      if (used.has(slot)) continue;
      left--;
      replace(
        service,
        tasks.filter((task) => task.slot === slot),
        slot,
        "",
        world,
        actions,
      );
    }
  } else if (mode?.case === "globalJob") {
    const done = new Set(live.map((task) => task.nodeId));
    for (const node of world.nodes()) {
      if (done.has(node.id) || !isEligible(node, constraintsOf(service))) continue;
      if (node.spec?.availability !== NodeSpec_Availability.ACTIVE) continue;
      replace(
        service,
        current.filter((task) => task.nodeId === node.id),
        0n,
        node.id,
        world,
        actions,
      );
    }
  }
}

/**
 * The tasks beyond the history limit, which includes the current iteration. Docker retains the tasks of all iterations.
 */
function surplus(service: Service, over: readonly Task[], { cluster }: OrchestratorInputs): Task[] {
  const limit = Number(cluster?.spec?.orchestration?.taskHistoryRetentionLimit ?? BigInt(TASK_HISTORY));
  if (limit < 0) return [];
  const replicated = service.spec?.mode.case === "replicatedJob";
  const places = Map.groupBy(over, ({ nodeId, slot }) => (replicated ? String(slot) : nodeId));
  return [...places.values()].flatMap((tasks) => tasks.sort(byAge).slice(0, Math.max(0, tasks.length - limit + 1)));
}

/**
 * Creates a task for a slot or node, after the restart delay if the previous one failed. One of the `earlier` tasks
 * that still writes the slot's data delays it, even if it belongs to an older iteration.
 */
function replace(
  service: Service,
  earlier: readonly Task[],
  slot: bigint,
  nodeId: string,
  world: OrchestratorInputs,
  actions: Actions,
): void {
  const { now } = world;
  const writer =
    !world.isPreview && earlier.find((task) => isStateful(task) && assumedRunningUntil(service, task, world) > now);
  if (writer) {
    actions.explain(writer, "its replacement is waiting for it to stop");
    actions.wake(assumedRunningUntil(service, writer, world));
    return;
  }
  const before = earlier.filter((task) => iterationOf(task) === iterationOf(service.jobStatus));
  const last = before.toSorted(byAge).at(-1);
  // Without counting as a failure, a job that is killed at its deadline would stop the volume's users again and again.
  const wasKilled = last !== undefined && last.evictionReason !== "" && isAccessTask(last);
  if (last && (wasKilled || stateOf(last) === TaskState.FAILED || stateOf(last) === TaskState.REJECTED)) {
    const endedAt = stateSince(last, world);
    if (!shouldRestart(service, last, world.history, endedAt)) return;
    const at = endedAt + restartDelayMs(service);
    if (at > now) {
      actions.wake(at);
      return;
    }
    world.history.record(service, last, now);
  }
  actions.create(newTask({ service, slot, nodeId, desiredState: TaskState.COMPLETE }, before, world));
}

function constraintsOf(service: Service): Constraint[] {
  return parseConstraints(service.spec?.task?.placement?.constraints ?? []);
}

/** How far a service has stopped or started, for the commands of `skein compose`. This module is pure. */
import type { Node, Service, Task, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { jobView } from "../manager/deciding/jobs/status.ts";
import { getsNewTask } from "../manager/deciding/records/eligibility.ts";
import { hasExitedByItself } from "../manager/deciding/records/restarts.ts";
import { tasksBySlot } from "../manager/deciding/plan/tasks/task.ts";
import {
  exitReason,
  isDesiredRunning,
  isJob,
  isLost,
  isOnNode,
  isOver,
  isRefused,
  stateOf,
  byAge,
} from "../manager/common/tasks.ts";
import { deviceOf, isStateful, storageOf } from "../volumes/storage.ts";
import { nameOf, nodeNameOf, stoppedText } from "./names.ts";
import { withoutWaitingMark } from "../specs/start-order.ts";

/** From the worst to the best. `blocked` waits for a node or its files, and `started` for its health check. */
const phases = ["failed", "blocked", "waiting", "started", "running", "completed"] as const;

interface SlotActivity {
  readonly phase: (typeof phases)[number];
  /** Why the slot has failed or waits; "" if nothing was reported. */
  readonly reason: string;
}

/** `phase` and `reason` are those of the slot that is furthest behind. */
export interface ServiceActivity extends SlotActivity {
  readonly name: string;
  readonly stopped: boolean;
  /** The tasks that nodes have, and that have not ended. */
  readonly tasks: readonly {
    readonly id: string;
    readonly node: string;
    readonly nodeDown: boolean;
    readonly stateful: boolean;
  }[];
  /** The tasks in the history that have failed, oldest first. */
  readonly failures: readonly { readonly id: string; readonly error: string }[];
}

type NodeLookup = (id: string) => Node | undefined;

const waiting: SlotActivity = { phase: "waiting", reason: "" };

function slotActivity(service: Service, slot: readonly Task[], node: NodeLookup): SlotActivity {
  const live = slot.filter((task) => isDesiredRunning(task) && !isOver(task));
  const states = live.flatMap((task) => (task.status?.ending || isLost(node(task.nodeId)) ? [] : stateOf(task)));
  if (states.includes(TaskState.RUNNING)) return { phase: "running", reason: "" };
  const last = live.at(-1) ?? slot.at(-1);
  if (!last) return waiting;
  const error = last.status?.err ?? "";
  if (live.length > 0) {
    // A task keeps the text of a stop that has ended until the scheduler's next pass.
    if (!service.stopped && error === stoppedText) return waiting;
    if (isRefused(last) || last.status?.held) return { phase: "blocked", reason: error };
    return {
      phase: states.includes(TaskState.STARTING) ? "started" : "waiting",
      reason: withoutWaitingMark(error || last.waitReason),
    };
  }
  // The orchestrator has yet to decide about a restart, or to fill the slot of a global service.
  if (isDesiredRunning(last) || (last.slot === 0n && !hasExitedByItself(last))) return waiting;
  if (stateOf(last) === TaskState.COMPLETE) return { phase: "completed", reason: "" };
  return { phase: "failed", reason: exitReason(last) || "it was shut down, and its restart condition is none" };
}

function slotActivities(service: Service, tasks: readonly Task[], nodes: readonly Node[], node: NodeLookup) {
  const slots = tasksBySlot(tasks.filter(({ desiredState }) => desiredState < TaskState.REMOVE));
  const mode = service.spec?.mode;
  if (mode?.case !== "replicated") {
    const eligible = nodes.filter((candidate) => getsNewTask(candidate, service));
    return eligible.map(({ id }) => slotActivity(service, slots.get(id) ?? [], node));
  }
  const filled = [...slots.values()].map((slot) => slotActivity(service, slot, node));
  return filled.length < mode.value.replicas ? [...filled, waiting] : filled;
}

function jobActivity(service: Service, tasks: readonly Task[], nodes: readonly Node[]): SlotActivity[] {
  const { active, last, schedule } = jobView(service, { tasks, nodes, moves: [] });
  if (schedule !== "") return [];
  if (!active) return last && last.state !== "succeeded" ? [{ phase: "failed", reason: last.reason }] : [];
  if (active.state === "unschedulable" && active.reason !== stoppedText)
    return [{ phase: "blocked", reason: active.reason }];
  const hasStarted = tasks.some(
    (task) => isDesiredRunning(task) && isOnNode(task) && stateOf(task) >= TaskState.STARTING,
  );
  return [{ phase: hasStarted ? "running" : "waiting", reason: active.state === "waiting" ? active.reason : "" }];
}

/** Whether the task writes only to volumes on its node's disk that `pins`, its service's, no longer have there. */
function isReleased(task: Task, pins: readonly VolumePin[]): boolean {
  const written = storageOf({ ...task, nodeId: "" }).filter(({ writable }) => writable);
  return (
    written.every(({ source, mount, isLocalVolume }) => {
      const nodeIds = pins.filter((pin) => pin.source === source).map(({ nodeId }) => nodeId);
      return isLocalVolume && deviceOf(mount) === "" && nodeIds.length > 0 && !nodeIds.includes(task.nodeId);
    }) && written.length > 0
  );
}

export function serviceActivity(
  service: Service,
  tasks: readonly Task[],
  nodes: readonly Node[],
  pins: readonly VolumePin[],
): ServiceActivity {
  const ownPins = pins.filter(({ serviceName }) => serviceName === nameOf(service));
  const byId = new Map(nodes.map((member) => [member.id, member]));
  const node = (id: string) => byId.get(id);
  const slots = isJob(service) ? jobActivity(service, tasks, nodes) : slotActivities(service, tasks, nodes, node);
  const [worst] = slots.sort((a, b) => phases.indexOf(a.phase) - phases.indexOf(b.phase));
  return {
    name: nameOf(service),
    stopped: service.stopped,
    ...(worst ?? { phase: "completed", reason: "" }),
    tasks: tasks.filter(isOnNode).map((task) => ({
      id: task.id,
      node: nodeNameOf(node(task.nodeId)) || task.nodeId,
      nodeDown: isLost(node(task.nodeId)),
      stateful: isStateful(task) && !isReleased(task, ownPins),
    })),
    failures: tasks
      .filter((task) => hasExitedByItself(task) && stateOf(task) !== TaskState.COMPLETE)
      .sort(byAge)
      .map((task) => ({ id: task.id, error: exitReason(task) })),
  };
}

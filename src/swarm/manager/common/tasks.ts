/** Predicates on tasks and nodes that several manager loops share. */
import type { Node, Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability, type TaskSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { NodeStatus_State, ResourceType, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import type { StoreChange } from "../../store/store.ts";
import { timestampMs } from "./defaults.ts";

export const stateOf = (task: Task): TaskState => task.status?.state ?? TaskState.NEW;

/** Whether the desired state is to run (or, for a job, to complete). */
export const isDesiredRunning = (task: Task): boolean => task.desiredState <= TaskState.COMPLETE;

/** Whether the task is in a terminal state. */
export const isOver = (task: Task): boolean => stateOf(task) > TaskState.RUNNING;

/** Whether the task is assigned to a node and not terminal. */
export const isOnNode = (task: Task): boolean => stateOf(task) >= TaskState.ASSIGNED && !isOver(task);

/** Whether the task is on a node, where it is to run but does not yet. */
export const awaitsStart = (task: Task): boolean =>
  isDesiredRunning(task) && isOnNode(task) && stateOf(task) < TaskState.RUNNING;

/** Whether the scheduler or the allocator has tried the task and turned it down. */
export const isRefused = (task: Task): boolean => stateOf(task) < TaskState.ASSIGNED && Boolean(task.status?.err);

/** Why the task exited by itself; "" if it has not. */
export function exitReason(task: Task): string {
  if (stateOf(task) === TaskState.COMPLETE) return "exited with status 0";
  return [TaskState.FAILED, TaskState.REJECTED].includes(stateOf(task)) ? task.status?.err || "failed" : "";
}

/**
 * After a leader change, running nodes are UNKNOWN until they reconnect. One that never connected has no description.
 */
export const isReconnecting = (node: Node): boolean =>
  node.status?.state === NodeStatus_State.UNKNOWN && node.description !== undefined;

/** Whether a node cannot run tasks: it is removed, down or drained. */
export function isInvalid(node: Node | undefined): boolean {
  return isLost(node) || isDrained(node);
}

export const isDrained = (node: Node | undefined): boolean => node?.spec?.availability === NodeSpec_Availability.DRAIN;

/** Whether a node is down or has been removed. */
export function isLost(node: Node | undefined): boolean {
  return node === undefined || node.status?.state === NodeStatus_State.DOWN;
}

/** The id of the node that is lost or removed by this change. */
export function lostBy({ action, kind, object, old }: StoreChange): string | undefined {
  return kind === "node" && (action === "remove" || (isLost(object) && !isLost(old))) ? object.id : undefined;
}

/** A task's position in its service: its slot, or its node in global mode. */
export const slotOf = (task: Pick<Task, "slot" | "nodeId">): string =>
  task.slot > 0n ? String(task.slot) : task.nodeId;

export const isGlobal = (service: Service): boolean =>
  service.spec?.mode.case === "global" || service.spec?.mode.case === "globalJob";

export const isJob = ({ spec }: Pick<Service, "spec">): boolean =>
  spec?.mode.case === "replicatedJob" || spec?.mode.case === "globalJob";

/** Whether a rebalance or a drain is moving the task, or will. */
export const isToMove = ({ move }: Task): boolean => move !== undefined && move.cancelled === "";

/** Whether a move has created the task's replacement. */
export const hasBegunMove = (task: Task): boolean => isToMove(task) && task.move?.begunAt !== undefined;

/** Whether a task's process may have run, by its node's last report. */
export function hasStarted(task: Task): boolean {
  const { status } = task;
  if (!status || status.state < TaskState.STARTING || status.state === TaskState.REJECTED) return false;
  if (status.state <= TaskState.COMPLETE) return true;
  // Docker's nodes report a failed start only through this error text.
  if (status.err.startsWith("starting container failed")) return false;
  if (status.startedAt || status.state === TaskState.FAILED) return true;
  // Docker's nodes and older ones report only that there was a container.
  return !status.mounts && Boolean(status.runtimeStatus.value?.containerId);
}

/** Whether the task ever reached RUNNING. A failed task retains the message of its last state, also on Docker. */
export const wasRunning = (task: Task): boolean =>
  hasStarted(task) && stateOf(task) !== TaskState.STARTING && task.status?.message !== "starting";

export function runTimeMs(task: Task, wall: number): number {
  const { startedAt, timestamp, appliedAt = timestamp } = task.status ?? {};
  if (!isOver(task)) return wall - timestampMs(appliedAt);
  if (startedAt) return timestampMs(timestamp) - timestampMs(startedAt);
  return timestampMs(appliedAt) - timestampMs(task.meta?.createdAt);
}

export const isScaledToZero = ({ spec }: Service): boolean =>
  spec?.mode.case === "replicated" && spec.mode.value.replicas === 0n;

export const createdAt = (task: Task) => timestampMs(task.meta?.createdAt);

/** Oldest first. */
export const byAge = (a: Task, b: Task) => createdAt(a) - createdAt(b) || (a.id < b.id ? -1 : 1);

/** Two tasks there compete for their ports, so a successor may be waiting for its predecessor to stop. */
export const usesHostNetwork = ({ networks }: Task): boolean =>
  networks.some(({ network }) => network?.spec?.driverConfig?.name === "host");

/** The plugin that an engine advertises to show that it can run a Skein manager. */
export const managerPlugin = { type: "Manager", name: "skein" } as const;

/** Whether the node runs Skein, according to its description. */
export function isSkeinNode(node: Node | undefined): boolean {
  const { name, type } = managerPlugin;
  return node?.description?.engine?.plugins.some((plugin) => plugin.type === type && plugin.name === name) ?? false;
}

/** The ids of the secrets and configs that a task references. */
export function dependenciesOf(spec: TaskSpec | undefined): { secrets: string[]; configs: string[] } {
  const secrets = new Set<string>();
  const configs = new Set<string>();
  for (const { resourceId, resourceType } of spec?.resourceReferences ?? []) {
    if (resourceType === ResourceType.SECRET) secrets.add(resourceId);
    if (resourceType === ResourceType.CONFIG) configs.add(resourceId);
  }
  if (spec?.runtime.case === "container") {
    for (const { secretId } of spec.runtime.value.secrets) secrets.add(secretId);
    for (const { configId } of spec.runtime.value.configs) configs.add(configId);
  }
  return { secrets: [...secrets], configs: [...configs] };
}

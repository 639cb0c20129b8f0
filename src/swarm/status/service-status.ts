/** Computes the REPLICAS column of a service and the ERROR column of a task. */
import type { Node, Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeStatus_State, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { isJob } from "../manager/common/tasks.ts";

/** The result of a starting task's health check. The managers retain it when they end the task of a lost node. */
export const failingCheckOf = (status: Task["status"]): string =>
  status?.state === TaskState.STARTING ? status.failingCheck : "";

/** The ERROR column of a task: what its node or the scheduler reported, and what the managers add. */
export function taskError({
  status,
  waitReason,
  volumeWarning,
  evictionReason,
  startNote,
  startWarning,
  lateCopyWarning,
}: Task): string {
  const aboutStart = [lateCopyWarning, status?.warning, startWarning, startNote];
  const parts = [status?.err || waitReason, volumeWarning, ...aboutStart, evictionReason, failingCheckOf(status)];
  return parts.filter(Boolean).join("; ");
}

export interface ServiceStatus {
  readonly RunningTasks: number;
  readonly DesiredTasks: number;
  readonly CompletedTasks: number;
}

interface Counts {
  running: number;
  /** Tasks that are to run, or have yet to complete. This is the desired count of a global service or job. */
  wanted: number;
  completed: number;
}

function desired(service: Service, counts: Counts): number {
  const mode = service.spec?.mode;
  switch (mode?.case) {
    case "replicated":
      return Number(mode.value.replicas);
    case "replicatedJob":
      // The concurrency limit, even when all tasks are done.
      return Number(mode.value.maxConcurrent);
    default:
      return counts.wanted;
  }
}

/**
 * The status of each service by id. Tasks on a node that is down do not count as running, and a job counts only its
 * current iteration.
 */
export function serviceStatuses(
  services: readonly Service[],
  tasks: readonly Task[],
  nodes: readonly Node[],
): Map<string, ServiceStatus> {
  const down = new Set(nodes.filter((node) => node.status?.state === NodeStatus_State.DOWN).map((node) => node.id));
  const byService = new Map(services.map((service) => [service.id, { service, running: 0, wanted: 0, completed: 0 }]));
  for (const task of tasks) {
    const entry = byService.get(task.serviceId);
    if (!entry) continue;
    if (isJob(entry.service)) {
      if ((task.jobIteration?.index ?? 0n) !== (entry.service.jobStatus?.jobIteration?.index ?? 0n)) continue;
      if (task.status?.state === TaskState.COMPLETE) entry.completed++;
    }
    const isDesired = task.desiredState <= TaskState.COMPLETE;
    const isDone = task.desiredState === TaskState.COMPLETE && task.status?.state === TaskState.COMPLETE;
    if (isDesired && !isDone) entry.wanted++;
    // For a global service, ignore tasks that are stopping; they would show as 4/2.
    const counts = isDesired || entry.service.spec?.mode.case !== "global";
    if (counts && task.status?.state === TaskState.RUNNING && !down.has(task.nodeId)) entry.running++;
  }
  return new Map(
    [...byService].map(([id, { service, ...counts }]) => [
      id,
      { RunningTasks: counts.running, DesiredTasks: desired(service, counts), CompletedTasks: counts.completed },
    ]),
  );
}

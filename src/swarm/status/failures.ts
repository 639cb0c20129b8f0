/**
 * Counts a service's task failures within the last hour. The task history is too short for that, so when a task is
 * deleted, another task of its slot inherits its failure counts (`Task.earlierFailures`).
 */
import { create } from "@bufbuild/protobuf";
import { type FailureCount, FailureCountSchema, type Service, type Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { specVersionKey, taskVersionKey } from "../manager/deciding/records/revision.ts";
import { exitReason, isDesiredRunning, isJob } from "../manager/common/tasks.ts";
import { HOST_SHUTDOWN_ERROR } from "./host-shutdown.ts";

const MINUTE_MS = 60_000;
const WINDOW_MINUTES = 60;

/** A task's own and inherited failures within the window. A reboot of each host is not a crash loop. */
function recent({ status, earlierFailures }: Task, now: number): Pick<FailureCount, "minute" | "count">[] {
  const hasFailed = status?.state === TaskState.FAILED || status?.state === TaskState.REJECTED;
  const own =
    hasFailed && status.err !== HOST_SHUTDOWN_ERROR
      ? [{ minute: Math.floor(Number(status.timestamp?.seconds ?? 0n) / 60), count: 1 }]
      : [];
  const from = Math.floor(now / MINUTE_MS) - WINDOW_MINUTES;
  return [...own, ...earlierFailures].filter(({ minute }) => minute > from);
}

export const failuresOf = (tasks: readonly Task[], now: number): number =>
  tasks.flatMap((task) => recent(task, now)).reduce((sum, { count }) => sum + count, 0);

/** The period within the window in which the tasks certainly failed. Of an inherited failure, only the minute is known. */
export function failureSpan(tasks: readonly Task[], now: number): { firstAt: number; lastAt: number } {
  const span = { firstAt: now, lastAt: 0 };
  for (const task of tasks) {
    for (const failure of recent(task, now)) {
      const isOwn = !task.earlierFailures.some((inherited) => inherited === failure);
      const at = isOwn ? Number(task.status?.timestamp?.seconds) * 1000 : failure.minute * MINUTE_MS;
      span.firstAt = Math.min(span.firstAt, isOwn ? at : at + MINUTE_MS);
      span.lastAt = Math.max(span.lastAt, at);
    }
  }
  return span;
}

/** The tasks that have an error or a failure to report. Those of a version that has been replaced no longer count. */
export function troubledTasks(service: Service, tasks: readonly Task[]): readonly Task[] {
  const troubled = tasks.filter((task) => task.status?.err || exitReason(task) || task.earlierFailures.length > 0);
  if (troubled.length === 0 || isJob(service)) return troubled;
  const live = new Set(tasks.filter(isDesiredRunning).map((task) => taskVersionKey(service, task)));
  live.add(specVersionKey(service.spec));
  return troubled.filter((task) => live.has(taskVersionKey(service, task)));
}

/** Returns `heir` with the failures of `deleted`, or undefined if there are none. */
export function withFailuresOf(deleted: Task, heir: Task, now: number): Task | undefined {
  const left = recent(deleted, now);
  if (left.length === 0) return undefined;
  const counts = new Map<number, number>();
  for (const { minute, count } of [...recent({ ...heir, status: undefined }, now), ...left]) {
    // A node's clock may be ahead.
    const at = Math.min(minute, Math.floor(now / MINUTE_MS));
    counts.set(at, (counts.get(at) ?? 0) + count);
  }
  return {
    ...heir,
    earlierFailures: [...counts].map(([minute, count]) => create(FailureCountSchema, { minute, count })),
  };
}

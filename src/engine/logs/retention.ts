/** The rules for the logs of removed tasks: how long they stay, which go first, and how they are read. Pure. */
import type { RetainedTask } from "../types.ts";

export const LOG_RETENTION_MS = 7 * 24 * 60 * 60_000;
export const MAX_SERVICE_BYTES = 100 * 2 ** 20;

export const byEnd = (first: RetainedTask, second: RetainedTask): number => first.endedAt - second.endedAt;

/** Oldest first, but each replica's last task of each version after all others, so that a crash loop cannot displace it. */
export function evictionOrder<Task extends RetainedTask>(tasks: readonly Task[]): Task[] {
  const sorted = tasks.toSorted(byEnd);
  const last = new Set(
    new Map(sorted.map((task) => [`${task.serviceId} ${task.version} ${task.slot}`, task])).values(),
  );
  return [...sorted.filter((task) => !last.has(task)), ...sorted.filter((task) => last.has(task))];
}

/**
 * Divides tasks into the fewest sequences in which no two overlap in time. Each sequence is read one task after the
 * other, so the thousands of tasks of a crash loop need only a few open files.
 */
export function inSequences<Task extends RetainedTask>(tasks: readonly Task[]): Task[][] {
  const sequences: Task[][] = [];
  for (const task of tasks.toSorted((first, second) => first.createdAt - second.createdAt)) {
    const free = sequences.find((sequence) => (sequence.at(-1)?.endedAt ?? 0) < task.createdAt);
    if (free) free.push(task);
    else sequences.push([task]);
  }
  return sequences;
}

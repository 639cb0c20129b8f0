/** Describes the task of a container whose log is retained. Pure. */
import { parseRfc3339 } from "../time.ts";
import type { RetainedTask } from "../types.ts";
import type { Container } from "./container.ts";

/** Returns undefined unless the container is a task's, and has a log that can be read. */
export function retainedTaskOf({ record, log }: Container, now: number): RetainedTask | undefined {
  const label = (name: string) => record.config.Labels[`com.docker.swarm.${name}`] ?? "";
  if (!record.task || !log.isReadable) return undefined;
  const createdAt = Math.floor(parseRfc3339(record.created) ?? now);
  const finishedAt = Math.ceil(parseRfc3339(record.state.finishedAt) ?? 0);
  return {
    serviceId: label("service.id"),
    taskId: label("task.id"),
    // A global task's name has its node's ID in place of a slot.
    slot: Number(/\.(\d{1,15})\.[^.]+$/.exec(label("task.name"))?.[1] ?? 0),
    version: record.task.version ?? record.imageId,
    createdAt,
    endedAt: finishedAt >= createdAt ? finishedAt : Math.ceil(now),
    removedAt: Math.ceil(now),
    attributes: { ...log.attributes },
  };
}

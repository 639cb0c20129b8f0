/** An in-memory task database for the agent's tests. */
import type { StoredTask, TaskDb } from "../../src/swarm/agent/task-db.ts";

export function memoryTaskDb(initial: StoredTask[] = []): TaskDb {
  const tasks = new Map(initial.map((stored) => [stored.task.id, stored]));
  return {
    load: () => [...tasks.values()],
    unread: () => [],
    put: (task, gone = false) => void tasks.set(task.id, { task, removing: gone }),
    delete: (id) => void tasks.delete(id),
  };
}

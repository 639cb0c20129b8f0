/** Keeps the possible twins of the tasks that nodes hold up to date, so that a task starts once its twin is gone. */
import { equals } from "@bufbuild/protobuf";
import { StartCheckSchema, type Task } from "#proto/docker/swarmkit/objects_pb.js";
import type { Logger } from "../../../../../base/log.ts";
import type { Clock } from "../../../../../base/time/clock.ts";
import type { Reader } from "../../../../store/memory.ts";
import type { ObjectStore } from "../../../../store/store.ts";
import { ReconcileLoop } from "../../../common/loop.ts";
import { isDesiredRunning } from "../../../common/tasks.ts";
import { mustWriteAlone } from "../pins/pinned.ts";
import { possibleTwins } from "../pins/start-checks.ts";

const DEBOUNCE_MS = 500;

const isHeld = (task: Task): boolean => task.status?.held === true && isDesiredRunning(task);

/** Returns undefined if the task needs no change. */
function withCurrentTwins(id: string, view: Reader): Task | undefined {
  const task = view.get("task", id);
  if (!task?.startCheck || !isHeld(task)) return undefined;
  const service = view.get("service", task.serviceId);
  const node = view.get("node", task.nodeId);
  if (!service || !node) return undefined;
  const startCheck = {
    ...task.startCheck,
    possibleTwins: possibleTwins(task, service, node, view),
    needsSingleWriter: mustWriteAlone(task, service),
  };
  return equals(StartCheckSchema, startCheck, task.startCheck) ? undefined : { ...task, startCheck };
}

export function watchHeldTasks(store: ObjectStore, clock: Clock, log: Logger): { close(): void } {
  const held = new Set(
    store.view
      .all("task")
      .filter(isHeld)
      .map(({ id }) => id),
  );
  const work = async () => {
    const outdated = [...held].filter((id) => withCurrentTwins(id, store.view));
    await store.batch(outdated, (tx, id) => {
      const task = withCurrentTwins(id, tx);
      if (task) tx.update("task", task);
    });
  };
  const loop = new ReconcileLoop({
    name: "renewing the checks of held tasks",
    clock,
    log,
    debounceMs: DEBOUNCE_MS,
    work,
  });
  const stopWatching = store.onCommit((changes) => {
    for (const { kind, action, object } of changes) {
      if (kind !== "task") continue;
      if (action !== "remove" && isHeld(object)) held.add(object.id);
      else held.delete(object.id);
    }
    if (held.size > 0) loop.mark();
  });
  if (held.size > 0) loop.mark();
  return {
    close() {
      stopWatching();
      loop.close();
    },
  };
}

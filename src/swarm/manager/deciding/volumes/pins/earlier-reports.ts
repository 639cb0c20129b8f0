/** Records what the nodes have reported under a leader of an earlier version, or before the store was migrated. */
import type { Logger } from "../../../../../base/log.ts";
import type { Clock } from "../../../../../base/time/clock.ts";
import type { ObjectStore } from "../../../../store/store.ts";
import { ReconcileLoop } from "../../../common/loop.ts";
import { isDesiredRunning } from "../../../common/tasks.ts";
import { recordTasksAgain } from "./changes.ts";
import { recordHostnames, unrecordedHostnames } from "./host-names.ts";

export function watchEarlierReports(store: ObjectStore, clock: Clock, log: Logger): { close(): void } {
  const work = async () => {
    const reporting = store.view.all("task").filter((task) => {
      const { localDirectories = [], database } = task.status?.mounts ?? {};
      return isDesiredRunning(task) && localDirectories.length + (database?.mounts.length ?? 0) > 0;
    });
    const ids = new Set(reporting.map(({ serviceId }) => serviceId));
    await store.batch([...ids], (tx, id) => recordTasksAgain(tx, id, clock.now()));
    const unnamed = store.view.all("service").filter((service) => unrecordedHostnames(service, store.view).size > 0);
    await store.batch(unnamed, (tx, { id }) => recordHostnames(tx, id));
  };
  const loop = new ReconcileLoop({ name: "recording databases and directories", clock, log, debounceMs: 0, work });
  loop.watch(store, (changes) => {
    if (changes.some(({ kind, object, old }) => kind === "cluster" && object.schemaVersion !== old?.schemaVersion))
      loop.mark();
  });
  loop.mark();
  return loop;
}

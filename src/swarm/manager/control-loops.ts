/**
 * The loops that turn services into assigned tasks. They need only the store, so they also run in dry runs and
 * simulations.
 */
import type { Logger } from "../../base/log.ts";
import type { Clock } from "../../base/time/clock.ts";
import type { ObjectStore } from "../store/store.ts";
import { Allocator } from "./allocator/allocator.ts";
import { RestoreReconciler } from "./allocator/restore.ts";
import { collectOneOffs } from "./control/one-offs.ts";
import { VersionCollector } from "./control/versions.ts";
import type { HasReported } from "./dispatcher/report-times.ts";
import { Enforcer } from "./orchestrator/enforcer.ts";
import type { CheckStart, FetchImage } from "./orchestrator/fetching/image-fetches.ts";
import { Orchestrator } from "./orchestrator/orchestrator.ts";
import { Reaper } from "./orchestrator/reaper.ts";
import { Forecaster } from "./scheduler/forecast.ts";
import { Scheduler } from "./scheduler/scheduler.ts";
import type { NodeCallers } from "../volumes/volume-search.ts";
import { watchHeldTasks } from "./data/writers/held-tasks.ts";
import { watchHostnames } from "./data/pins/host-names.ts";
import { LateAnswers } from "./data/placement/late-answers.ts";
import { startMigrator } from "./migrations/migrator.ts";

export interface ControlLoops {
  readonly allocator: Allocator;
  close(): void;
}

/**
 * Starts the loops. Without `fetchImage`, replacements do not wait for their image, a start check or free capacity.
 * Without `callers`, the nodes are not searched for existing volumes before a slot is first pinned. Without
 * `hasReported`, the stored status of a task counts as current.
 */
export function startControlLoops(
  store: ObjectStore,
  clusterId: string,
  clock: Clock,
  log: Logger,
  fetchImage?: FetchImage,
  checkStart?: CheckStart,
  callers?: NodeCallers,
  hasReported?: HasReported,
): ControlLoops {
  const forecaster: Forecaster = new Forecaster(
    () => scheduler.nodes,
    () => scheduler.pendingTasks,
  );
  // Created in the order of a task's life cycle, which is the order in which simultaneous ticks run.
  const orchestrator = new Orchestrator(store, clusterId, clock, log, forecaster, fetchImage, checkStart, hasReported);
  const allocator = new Allocator(store, clusterId, clock, log);
  const scheduler = new Scheduler(store, clock, log, callers);
  const loops = [
    startMigrator(store, clock, log),
    orchestrator,
    allocator,
    scheduler,
    new Reaper(store, clusterId, clock, log),
    new Enforcer(store, clock, log),
    new VersionCollector(store, clock, log),
    new RestoreReconciler(store, clock, log),
    collectOneOffs(store, clock, log),
    watchHeldTasks(store, clock, log),
    watchHostnames(store, clock, log),
    ...(callers ? [new LateAnswers(store, clock, log, callers)] : []),
  ];
  return {
    allocator,
    close() {
      for (const loop of loops) loop.close();
    },
  };
}

/**
 * The loops that turn services into assigned tasks. They need only the store, so they also run in dry runs and
 * simulations.
 */
import type { Logger } from "../../../base/log.ts";
import type { Clock } from "../../../base/time/clock.ts";
import type { ObjectStore } from "../../store/store.ts";
import { Allocator } from "../deciding/allocator/allocator.ts";
import { RestoreReconciler } from "../deciding/allocator/restore.ts";
import { watchEarlierReports } from "../deciding/volumes/pins/earlier-reports.ts";
import { PinnedPlacer } from "../deciding/volumes/placement/placer.ts";
import { DataScheduling } from "../deciding/volumes/placement/scheduling.ts";
import { collectOneOffs } from "../serving/control/one-offs.ts";
import { VersionCollector } from "../serving/control/versions.ts";
import type { HasReported } from "../common/report-times.ts";
import { Enforcer } from "../deciding/orchestrator/enforcer.ts";
import type { CheckStart, FetchImage } from "../deciding/orchestrator/image-fetches.ts";
import { Orchestrator } from "../deciding/orchestrator/orchestrator.ts";
import { Reaper } from "../deciding/orchestrator/reaper.ts";
import { Forecaster } from "../deciding/scheduler/forecast.ts";
import { Scheduler } from "../deciding/scheduler/scheduler.ts";
import type { NodeCallers } from "../../volumes/volume-search.ts";
import { watchEmptyGroups } from "../deciding/volumes/placement/empty-groups.ts";
import { watchLateAnswers } from "../deciding/volumes/placement/late-answers.ts";
import { startMigrator } from "../deciding/migrations/migrator.ts";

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
    (view) => new PinnedPlacer(view),
  );
  // Created in the order of a task's life cycle, which is the order in which simultaneous ticks run.
  const orchestrator = new Orchestrator(store, clock, log, forecaster, fetchImage, checkStart, hasReported);
  const allocator = new Allocator(store, clusterId, clock, log);
  const scheduler = new Scheduler(store, clock, log, (retry) => new DataScheduling(store, clock, callers, retry));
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
    watchEarlierReports(store, clock, log),
    ...(callers ? [watchLateAnswers(store, clock, log, callers), watchEmptyGroups(store, clock, log, callers)] : []),
  ];
  return {
    allocator,
    close() {
      for (const loop of loops) loop.close();
    },
  };
}

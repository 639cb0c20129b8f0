/**
 * The part of the orchestrator's plan that manages a job's runs: it records the end of a run, and starts a new one when
 * a scheduled time (a "tick") has come. This module is pure.
 */
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import { RECHECK_MS } from "./moves/drain.ts";
import { mayStillRun } from "./moves/failover.ts";
import { hasPassed, type OrchestratorInputs } from "./inputs.ts";
import { shouldRestart } from "../records/restarts.ts";
import type { ServiceEdit } from "../records/update-status.ts";
import { awaitsCommit, currentRun, endedRun, jobFactsOf } from "../jobs/outcome.ts";
import { cronOf, isOfCurrentRun, isRunActive, recordOf, withRuns } from "../jobs/record.ts";
import { alignedTicks, takeTicks } from "../jobs/ticks.ts";
import { withNewRun } from "../jobs/transitions.ts";

/** The wall clock is checked at least this often, because timers do not notice when it is set. */
const CLOCK_POLL_MS = 60_000;
/** After an outage, a late tick waits this long for nodes to report that the previous run has ended meanwhile. */
const REPORT_WAIT_MS = 20_000;
const ON_TIME_MS = 1_000;

export function judgeJob(world: OrchestratorInputs): ServiceEdit | undefined {
  const next = withEndedRun(world) ?? withTicks(world);
  if (!next) return undefined;
  const { jobRuns, jobStatus, startHold } = next;
  // Drop this edit if a `job run` or `job stop` was stored in the meantime. That write triggers another plan.
  return (stored) => (stored.jobRuns === world.service.jobRuns ? { ...stored, jobRuns, jobStatus, startHold } : stored);
}

function withEndedRun(world: OrchestratorInputs): Service | undefined {
  const { service, view } = world;
  const run = recordOf(service);
  if (!run || !isRunActive(run)) return undefined;
  const facts = jobFactsOf(service, view);
  if (facts.tasks.some((task) => isOfCurrentRun(task, service) && mayStillRun(task, world))) return undefined;
  if (awaitsCommit(facts)) world.wake(world.now + RECHECK_MS);
  const current = endedRun(run, service, facts, shouldRestart);
  return current && withRuns({ ...service, startHold: "" }, { current });
}

function withTicks(world: OrchestratorInputs): Service | undefined {
  const { service, view, now, wall } = world;
  const cron = cronOf(service);
  const aligned = alignedTicks(service.jobRuns?.ticks, cron, wall);
  if (aligned !== service.jobRuns?.ticks) return withRuns(service, { ticks: aligned });
  if (!cron || !aligned) return undefined;
  const first = cron.next(aligned.cursorMs) ?? Number.POSITIVE_INFINITY;
  if (!hasPassed(now + Math.min(first - wall, CLOCK_POLL_MS), world)) return undefined;
  const isBusy = isRunActive(currentRun(service, jobFactsOf(service, view)));
  const isInDoubt = isBusy && wall - first > ON_TIME_MS;
  if (isInDoubt && !hasPassed(world.since("late tick", wall) + REPORT_WAIT_MS, world)) return undefined;
  const { ticks, due } = takeTicks(aligned, cron, wall, isBusy);
  return withRuns(due === undefined ? service : withNewRun(service, view, wall, due), { ticks });
}

/** Rule 1: a rollout passes once a new task has run for `monitor`. The other rules' invariants check what passing ends. */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { mustStopAtOnce, wasWorking } from "../causes.ts";
import { allOf, type Invariant, isSameVersion, isUp, type Observer, taskName } from "../observer.ts";
import { isOutdated, isRollingOut, isStateful, rolloutOf } from "../specs.ts";
import {
  awaitsReport,
  hasCertainlyPassed,
  hasTrials,
  isCautious,
  isCertainlyOnTrial,
  rolloutBeganAt,
  trialMs,
  workedAt,
} from "../trials.ts";

const OVERLAP_MS = 5_000;

/** A task that a restore has removed from the store is no successor, since its node stops it. */
const runningSuccessorOf = (swarm: Observer, task: Task, service: Service): Task | undefined =>
  swarm
    .neighboursOf(task)
    .after.flatMap(({ id }) => swarm.view.get("task", id) ?? [])
    .find((other) => isUp(other) && isSameVersion(other, service));

const mayOverlap = (swarm: Observer, ...tasks: Task[]): boolean =>
  tasks.every((task) => !isStateful(task) && swarm.intentOf(task).definition.network !== "host");

/** During a trial, a stateless start-first predecessor still runs for 5 s more. */
const predecessorsOverlap: Invariant = (swarm, fail) =>
  swarm.onStop(TaskState.SHUTDOWN, (task, service) => {
    if (!isOutdated(task, service)) return;
    const successor = runningSuccessorOf(swarm, task, service);
    if (!successor || !mayOverlap(swarm, task, successor) || !wasWorking(swarm, task)) return;
    if (task.move || successor.failoverOf || !swarm.isAvailable(task.nodeId) || mustStopAtOnce(swarm, task)) return;
    if (!isCautious(swarm, service) || !isCertainlyOnTrial(swarm, service)) return;
    if (!workedAt(swarm, task, rolloutBeganAt(swarm, service))) return;
    if (swarm.isWithin(Math.min(OVERLAP_MS, trialMs(swarm, service)), swarm.timesOf(successor).running))
      fail(`${taskName(task)} stops as soon as its successor runs, although that is on trial`);
  });

/** It runs no longer than that, and not at all after the trial, on the host's network, or with the label. */
const overlapsEnd: Invariant = (swarm, fail) =>
  swarm.onOverdue((service) => {
    // This also notes a pass in time, while the task that shows it still runs.
    const hasPassed = hasCertainlyPassed(swarm, service);
    if (!isRollingOut(service) || !rolloutOf(swarm, service).startFirst) return [];
    return swarm.view.tasksOfService(service.id).flatMap((task) => {
      const successor = isUp(task) && isOutdated(task, service) && runningSuccessorOf(swarm, task, service);
      if (!successor || successor.status?.ending || !swarm.isAvailable(successor.nodeId)) return [];
      const overlaps = !hasPassed && hasTrials(swarm, service) && mayOverlap(swarm, task, successor);
      const since = Math.max(swarm.timesOf(successor).running, swarm.cluster.slowUntil);
      if (overlaps && (awaitsReport(swarm, successor) || swarm.now < since + OVERLAP_MS)) return [];
      return `${taskName(task)} keeps running beside its successor`;
    });
  }, fail);

export const theTrialHolds = allOf(predecessorsOverlap, overlapsEnd);

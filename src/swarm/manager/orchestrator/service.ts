/**
 * Plans one service, in one pass and without I/O. It reads the slots, decides whether the update continues, admits
 * replacements within the parallelism, and collects the steps of each slot that is not waiting for an image.
 */
import { Actions } from "./actions.ts";
import { isJob } from "../tasks.ts";
import { isToLeaveNode } from "./slots/causes.ts";
import { type FetchInputs, type FetchState, stepsAfterFetching } from "./fetching/fetch-first.ts";
import type { OrchestratorInputs } from "./inputs.ts";
import { jobSteps } from "./jobs.ts";
import { readSlots } from "./slots/scaling.ts";
import { isOccupied, type Slot } from "./slots/slot.ts";
import { UpdateRun } from "./updates/update-run.ts";
import type { ServiceEdit } from "./updates/update-status.ts";
import { judgeJob } from "../jobs/plan.ts";
import { planProofs } from "./rollouts/proof-records.ts";
import { promotedTarget } from "./rollouts/rollback-target.ts";

export interface ServicePlan {
  readonly actions: Actions;
  /** The update in progress, for the next plan. */
  readonly run?: UpdateRun;
  readonly fetching?: FetchState | undefined;
  /** Whether the service must be planned again whenever one of its tasks changes its state. */
  readonly followsProgress: boolean;
  readonly runningVersions?: ReadonlySet<string> | undefined;
}

export function planService(
  previous: UpdateRun | undefined,
  world: OrchestratorInputs,
  images?: FetchInputs,
): ServicePlan {
  const { service, view, history, now, wall } = world;
  const actions = new Actions();
  const slots = isJob(service) ? [] : readSlots(world);
  const proofs = isJob(service) ? undefined : planProofs(slots, world);
  const runningVersions = proofs?.runningVersions;
  actions.proofs = proofs?.changed;
  const run = isJob(service) ? undefined : UpdateRun.of(previous, slots, world);

  // A pause, a rollback or a change to a job's run affects every slot. Store it first, and act on it in the next plan.
  actions.service = isJob(service) ? judgeJob(world) : run?.observe(slots, world);
  if (actions.service) return { actions, followsProgress: true };

  const { steps, fetching } = isJob(service)
    ? { steps: jobSteps(world) }
    : stepsAfterFetching(slots, run, images, world);
  for (const step of steps) {
    if (step.do === "count restart") history.record(service, step.task, now);
    else if (step.do === "monitor") run?.beginTurn(step.task);
    else if (step.do === "await image") run?.awaitImage(step.task);
    else if (step.do === "count rejection") run?.reject(step.task);
    else actions.add(step, wall);
  }
  for (const step of steps) if (step.do === "create") history.followVersion(service, step.task);
  actions.finish(service, view.tasksOfService(service.id));

  const keepsVersion = steps.some((step) => step.do === "create" && step.task.keptVersion);
  const status = run?.status(slots, keepsVersion, world);
  actions.service = (status ? status.edit : renewedStartHold(slots, world)) ?? promotedTarget(service);
  if (run && !status?.isOver) return { actions, run, fetching, followsProgress: true };
  const isReplaced = (slot: Slot) =>
    isOccupied(slot) &&
    (slot.cause !== undefined ||
      (slot.current.keptVersion && slot.phase !== "running") ||
      isToLeaveNode(slot.current, world));
  return { actions, fetching, runningVersions, followsProgress: slots.some(isReplaced) };
}

/** The scheduler leaves a service's first tasks pending until `startHold` is cleared. */
function renewedStartHold(slots: readonly Slot[], world: OrchestratorInputs): ServiceEdit | undefined {
  if (world.service.startHold === "") return undefined;
  const waitingFor = world.waitingFor();
  if (waitingFor === world.service.startHold) return undefined;
  // The tasks of an earlier spec must be gone first, or they would start.
  if (waitingFor === undefined && slots.some(({ stops }) => stops.length > 0)) return undefined;
  return (service) => ({ ...service, startHold: waitingFor ?? "" });
}

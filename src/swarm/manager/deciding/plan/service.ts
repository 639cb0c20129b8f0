/**
 * Plans one service, in one pass and without I/O. It reads the slots, decides whether the update continues, admits
 * replacements within the parallelism, and collects the steps of each slot that is not waiting for an image.
 */
import { Actions } from "./actions.ts";
import { isJob, slotOf } from "../../common/tasks.ts";
import { isOutdated, isToLeaveNode } from "./slots/causes.ts";
import { type FetchInputs, type FetchState, stepsAfterFetching } from "./fetching/fetch-first.ts";
import type { OrchestratorInputs } from "./inputs.ts";
import { jobSteps } from "./jobs.ts";
import { rememberLostNodes } from "./moves/failover.ts";
import { readSlots } from "./slots/scaling.ts";
import { isOccupied, type Slot } from "./slots/slot.ts";
import { UpdateRun } from "./updates/update-run.ts";
import { isUpdatePaused, type ServiceEdit } from "../records/update-status.ts";
import { judgeJob } from "./job-runs.ts";
import { isInBatch, isWorking, slotsAwaitingTrial, withBatchRetried } from "./rollouts/batch.ts";
import { isOnTrial } from "../records/rollout.ts";
import { observeTrial } from "./rollouts/trial.ts";
import type { SlotStep } from "./slots/steps.ts";
import { nameOf } from "../../../status/names.ts";
import { reconcileRecords } from "./slots/reconcile.ts";
import { turnChanged } from "../records/turn.ts";

export interface ServicePlan {
  readonly actions: Actions;
  readonly fetching?: FetchState | undefined;
  /** Whether the service must be planned again whenever one of its tasks changes its state. */
  readonly followsProgress: boolean;
  /** Whether it must be planned again when one of its tasks becomes RUNNING. */
  readonly awaitsRunningTask?: boolean;
}

export function planService(world: OrchestratorInputs, images?: FetchInputs): ServicePlan {
  const { service, view, wall } = world;
  const actions = new Actions(service);
  rememberLostNodes(world);
  const read = isJob(service) ? [] : readSlots(world);
  const { rollout, awaitsRunningTask } = observeTrial(read, world);
  const run = isJob(service) ? undefined : UpdateRun.of(read, world);
  const slots = run ? withBatchRetried(read, world, (task) => run.hadEnded(task)) : read;

  // A pause, a rollback or a change to a job's run affects every slot. Store it first, and act on it in the next plan.
  actions.service = isJob(service) ? judgeJob(world) : run?.observe(slots, world);
  if (actions.service) {
    if (!isJob(service)) actions.setRollout({ ...rollout, update: undefined });
    return { actions, followsProgress: true };
  }

  for (const [key, change] of reconcileRecords(world)) actions.changeRecord(key, change);
  const { steps, fetching } = isJob(service)
    ? { steps: jobSteps(world) }
    : stepsAfterFetching(slots, run, images, world);
  const isBroken = (slot: Slot) => !isWorking(slot, world) && !isInBatch(slot, world);
  const broken = new Set(run && slots.filter(isBroken).map(({ key }) => key));
  for (const step of [...steps, ...trialWaits(slots, run, world)]) {
    const key = slotOf(step.task);
    if (step.do === "monitor") run?.beginTurn(step.task, broken.has(key));
    else if (step.do === "await image") run?.awaitImage(step.task);
    else if (step.do === "count rejection") run?.reject(step.task, broken.has(key));
    else actions.add(step, wall);
    if (step.do === "monitor" && isOnTrial(world) && !broken.has(key)) actions.addToBatch(key);
  }
  actions.finish(service, view.tasksOfService(service.id));

  const keepsVersion = steps.some((step) => step.do === "create" && step.task.keptVersion);
  const status = run?.status(slots, keepsVersion, world);
  actions.service = status ? status.edit : renewedStartHold(slots, world);
  if (!isJob(service)) actions.setRollout({ ...rollout, update: status?.isOver ? undefined : run?.progress });
  if (run && !status?.isOver) {
    for (const [key, change] of run.changes) actions.changeRecord(key, turnChanged(run.progress.id, change));
    return { actions, fetching, followsProgress: true };
  }
  const isReplaced = (slot: Slot) =>
    isOccupied(slot) &&
    (slot.cause !== undefined ||
      (slot.current.keptVersion && slot.phase !== "running") ||
      isToLeaveNode(slot.current, world));
  return { actions, fetching, awaitsRunningTask, followsProgress: slots.some(isReplaced) };
}

/** Shows the way forward while the trial holds the release back. One task is enough, which saves writes. */
function trialWaits(slots: readonly Slot[], run: UpdateRun | undefined, world: OrchestratorInputs): SlotStep[] {
  if (!isOnTrial(world)) return [];
  const isPaused = isUpdatePaused(world.service);
  const isHeld = (slot: Slot) =>
    isOccupied(slot) &&
    isOutdated(slot.current, world) &&
    (slot.current.keptVersion || (!isInBatch(slot, world) && world.rollout.batch.length > 0));
  const held = isPaused ? slots.filter(isHeld) : run?.showsTrial(slots, world) ? slotsAwaitingTrial(slots, world) : [];
  const [first] = held.filter(isOccupied).sort((a, b) => a.key.localeCompare(b.key, "en", { numeric: true }));
  const reason = { for: isPaused ? "failed trial" : "trial", service: nameOf(world.service) } as const;
  return first ? [{ do: "wait", task: first.current, reason }] : [];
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

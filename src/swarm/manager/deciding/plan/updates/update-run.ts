/**
 * Tracks one update or rollback: which slots have had their turn to be replaced, which new tasks have failed, and the
 * resulting `UpdateStatus`. It replaces no task itself. The state is kept in the leader's memory, and a new leader
 * rebuilds it from the tasks.
 */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState, UpdateConfig_FailureAction } from "#proto/docker/swarmkit/types_pb.js";
import { durationMs, timestampMs, UPDATE_MONITOR_MS } from "../../../common/defaults.ts";
import { isDesiredRunning, isOver, isRefused, slotOf, stateOf, createdAt } from "../../../common/tasks.ts";
import { isOutdated, isUp, updateObstacle } from "../slots/causes.ts";
import { hasPassed, type OrchestratorInputs, stateSince } from "../inputs.ts";
import { hasCompletedAsExpected } from "../tasks/one-shot.ts";
import { hasExitedByItself } from "../../records/restarts.ts";
import { isOccupied, type Slot, taskOf } from "../slots/slot.ts";
import { isOfVersion, lastHolder } from "../tasks/task.ts";
import {
  completed,
  inProgress,
  isRollingBack,
  isUpdatePaused,
  isUpdateUnderWay,
  paused,
  type ServiceEdit,
  updateConfigOf,
  withFailure,
} from "../../records/update-status.ts";
import { rolledBack, skippedVersionWarnings } from "../rollouts/rollback-target.ts";
import { maxOf } from "../../../../../base/collections/list.ts";
import {
  isEndedOrStopped,
  isInBatch,
  isStillUnplaced,
  isWorkingAndHeldBack,
  isWorkingAndOutdated,
  slotsAwaitingTrial,
} from "../rollouts/batch.ts";
import { isGuarded, isOnTrial, trialMs } from "../../records/rollout.ts";

/** The status explains a wait for the trial once it has lasted this long. */
const EXPLAIN_TRIAL_MS = 15_000;

/** A turn ends when its task runs or fails. The delay and the monitor period begin then. */
type UpdateTurn =
  | { readonly state: "starting"; readonly taskId: string }
  | { readonly state: "rejected"; readonly task: Task }
  | { readonly state: "monitored"; readonly taskId: string; readonly endedAt: number }
  | { readonly state: "over"; readonly endedAt: number };

const isPending = ({ update }: Slot): boolean => update === "due" || update === "waiting";

const hasNoPlace = (slot: Slot): boolean => isOccupied(slot) && isStillUnplaced(slot.successor ?? slot.current);

const dueTo = ({ id }: Task): string => `due to failure or early termination of task ${id}`;

const versionOf = ({ specVersion }: Service): bigint => specVersion?.index ?? 0n;

export class UpdateRun {
  readonly #version: bigint;
  readonly #isRollback: boolean;
  /** The number of slots that had to be updated when the run began. */
  readonly #total: number;
  /** Each slot's latest turn, by its key. */
  readonly #turns = new Map<string, UpdateTurn>();
  /** The slots whose turn has come, and waits for the image. */
  readonly #fetching = new Set<string>();
  readonly #rejectedSlots = new Set<string>();
  /** The keys of the slots that had yet to be updated in an earlier plan. */
  readonly #pending = new Set<string>();
  readonly #failedTasks = new Set<string>();
  readonly #failedSlots = new Set<string>();
  /** The keys of the slots outside the batch that did not work when their turn came. */
  readonly #alreadyBroken = new Set<string>();
  /** The failures in those slots, which do not count yet. */
  readonly #deferred = new Map<string, Task>();
  /**
   * The tasks that had failed before this deploy, and awaited their restart. Their cause may have been removed since.
   */
  readonly #earlierFailures: ReadonlySet<string>;
  /** The tasks of the batch that had ended or been stopped when the run began. */
  readonly #endedBefore: ReadonlySet<string>;
  readonly #begunAt: number;

  /** Continues `previous`, or begins a run. Undefined if the service is not being updated. */
  static of(previous: UpdateRun | undefined, slots: readonly Slot[], world: OrchestratorInputs): UpdateRun | undefined {
    const { service } = world;
    if (service.startHold !== "" || isUpdatePaused(service)) return undefined;
    if (previous && previous.#version === versionOf(service) && previous.#isRollback === isRollingBack(service)) {
      return previous;
    }
    // A spec that only cancels an earlier update's successors is reported as an update too, as on Docker.
    const cancelsSuccessor = ({ stops }: Slot) =>
      stops.some(({ task, reason }) => reason === "superseded" && isOutdated(task, world));
    const isNeeded = slots.some(isPending) || (!service.updateStatus && slots.some(cancelsSuccessor));
    return isNeeded || isUpdateUnderWay(service) ? new UpdateRun(slots, world) : undefined;
  }

  private constructor(slots: readonly Slot[], world: OrchestratorInputs) {
    this.#version = versionOf(world.service);
    this.#isRollback = isRollingBack(world.service);
    for (const slot of slots) {
      const task = isUpdateUnderWay(world.service) ? begunTask(slot, world.service) : undefined;
      if (!task) continue;
      this.beginTurn(task, isOnTrial(world) && !isInBatch(slot, world));
      if (stateOf(task) !== TaskState.RUNNING) continue;
      this.#turns.set(slot.key, { state: "monitored", taskId: task.id, endedAt: stateSince(task, world) });
    }
    this.#total = slots.filter((slot) => isPending(slot) || this.hasHadTurn(slot) || isInBatch(slot, world)).length;
    const restarted = slots.filter(({ phase, update }) => phase !== "finished" && update !== "failed");
    const failed = restarted.flatMap(({ tasks }) => tasks.filter(isOver));
    this.#earlierFailures = new Set(failed.map(({ id }) => id));
    const batch = slots.filter((slot) => isInBatch(slot, world)).flatMap(({ tasks }) => tasks);
    this.#endedBefore = new Set(batch.filter(isEndedOrStopped).map(({ id }) => id));
    this.#begunAt = world.now;
  }

  hadEnded({ id }: Task): boolean {
    return this.#endedBefore.has(id);
  }

  /** `wasBroken` says that the slot did not work before, so that a failure may not be the release's fault. */
  beginTurn(task: Task, wasBroken = false): void {
    this.#fetching.delete(slotOf(task));
    this.#turns.set(slotOf(task), { state: "starting", taskId: task.id });
    this.#alreadyBroken[wasBroken ? "add" : "delete"](slotOf(task));
  }

  awaitImage(current: Task): void {
    this.#fetching.add(slotOf(current));
  }

  /**
   * Records a turn whose fetch or start check failed. `task` is kept here, since the reaper may delete it before the
   * next plan.
   */
  reject(task: Task, wasBroken: boolean): void {
    this.#alreadyBroken[wasBroken ? "add" : "delete"](slotOf(task));
    this.#turns.set(slotOf(task), { state: "rejected", task });
    this.#rejectedSlots.add(slotOf(task));
  }

  /** Whether a failed fetch or check was already counted for the slot. Its retries do not count as further failures. */
  wasRejected({ key }: Slot): boolean {
    return this.#rejectedSlots.has(key);
  }

  /**
   * Monitors the replacements of tasks that ended while their slot waited for the image, so that their failures count.
   */
  #adoptReplacements(slots: ReadonlyMap<string, Slot>, world: OrchestratorInputs): void {
    for (const key of this.#fetching) {
      const slot = slots.get(key);
      if (slot && isOccupied(slot) && !isOutdated(slot.current, world)) this.beginTurn(slot.current);
      else if (!slot || !(isPending(slot) || slot.phase === "interrupted")) this.#fetching.delete(key);
    }
  }

  hasHadTurn({ key }: Slot): boolean {
    return this.#turns.has(key);
  }

  hasFailed({ key }: Slot): boolean {
    return this.#failedSlots.has(key);
  }

  /** How the slot's turn still counts against the parallelism, if it does. */
  turnOf(slot: Slot, world: OrchestratorInputs): "starting" | "delay" | undefined {
    const turn = this.#turns.get(slot.key);
    if (!turn || hasNoPlace(slot)) return undefined;
    if (turn.state === "starting" || turn.state === "rejected") return "starting";
    return hasPassed(turn.endedAt + durationMs(updateConfigOf(world.service)?.delay, 0), world) ? undefined : "delay";
  }

  /** Takes note of what the new tasks did since the last plan. Returns the failure action, if that ends the run. */
  observe(slots: readonly Slot[], world: OrchestratorInputs): ServiceEdit | undefined {
    const byKey = new Map(slots.map((slot) => [slot.key, slot]));
    this.#adoptReplacements(byKey, world);
    this.#followPendingSlots(slots, world);
    const exits = this.#exitsInBatch(slots, world);
    for (const [key, turn] of this.#turns) {
      if (turn.state === "over") continue;
      const { next, exited } = advance(turn, byKey.get(key), world);
      this.#turns.set(key, next);
      if (!exited || isSuccessfulMigration(exited, slots, world)) continue;
      if (this.#alreadyBroken.has(key)) this.#deferred.set(key, exited);
      else exits.set(key, exited);
    }
    const defers = () =>
      isGuarded(world.service) &&
      slots.some((slot) => isWorkingAndOutdated(slot, world) || isWorkingAndHeldBack(slot, world));
    if (this.#deferred.size > 0 && !defers()) {
      for (const [key, exited] of this.#deferred) if (!exits.has(key)) exits.set(key, exited);
      this.#deferred.clear();
    }
    for (const [key, { id }] of exits) {
      this.#failedTasks.add(id);
      this.#failedSlots.add(key);
    }
    const [failed] = exits.values();
    // The limit is a 32-bit float, in which 0.7 is slightly less than 7/10.
    const ratio = Math.fround(this.#failedTasks.size / this.#total);
    if (!failed || ratio <= (updateConfigOf(world.service)?.maxFailureRatio ?? 0)) return undefined;
    const action = failureAction(failed, world);
    return action && withFailure(action, failed);
  }

  /**
   * While working slots wait, every exit in the batch is a failure, also outside a turn of this run. A release that is
   * deployed again would otherwise wait forever.
   */
  #exitsInBatch(slots: readonly Slot[], world: OrchestratorInputs): Map<string, Task> {
    const batch = slotsAwaitingTrial(slots, world).length > 0 ? slots.filter((slot) => isInBatch(slot, world)) : [];
    const exits = new Map<string, Task>();
    for (const slot of batch) {
      const task = lastHolder(slot.tasks);
      if (!task || this.hasFailed(slot) || isOutdated(task, world) || this.#earlierFailures.has(task.id)) continue;
      // A task that is not restarted can pass no trial, even if a drain has stopped it.
      const isFailure = slot.phase === "finished" ? slot.update === "none" && isOver(task) : hasExitedByItself(task);
      if (isFailure) exits.set(slot.key, task);
    }
    return exits;
  }

  /** Whether working slots have waited for the trial for long enough, or will, to tell the user. */
  showsTrial(slots: readonly Slot[], world: OrchestratorInputs): boolean {
    const lacksNode = (slot: Slot) =>
      isOccupied(slot) && isRefused(slot.current) && slot.current.desiredState === TaskState.RUNNING;
    const isTrying = (slot: Slot) =>
      isInBatch(slot, world) && (this.turnOf(slot, world) !== "starting" || lacksNode(slot));
    if (!slots.some(isTrying) || slotsAwaitingTrial(slots, world).length === 0) return false;
    const lastTurnAt = maxOf(
      [...this.#turns.values()].flatMap((turn) => ("endedAt" in turn ? turn.endedAt : [])),
      this.#begunAt,
    );
    return trialMs(world.service) >= EXPLAIN_TRIAL_MS || hasPassed(lastTurnAt + EXPLAIN_TRIAL_MS, world);
  }

  /**
   * A slot can get the new version outside a turn, as when it restarts or its pin is released. Count that as the slot's
   * turn, and monitor it.
   */
  #followPendingSlots(slots: readonly Slot[], world: OrchestratorInputs): void {
    for (const slot of slots) {
      if (isPending(slot)) this.#pending.add(slot.key);
      if (!isOccupied(slot) || slot.update !== "none" || !this.#pending.delete(slot.key)) continue;
      if (!this.hasHadTurn(slot) && isOfVersion(world.service, slot.current))
        this.beginTurn(slot.current, isOnTrial(world) && !isInBatch(slot, world));
    }
  }

  /**
   * The update's status at the end of a plan. It is over once every slot is replaced and has been monitored, and every
   * failure has counted. `keepsVersion` says that this plan refills a slot with an earlier version, which `slots` does
   * not show yet.
   */
  status(
    slots: readonly Slot[],
    keepsVersion: boolean,
    world: OrchestratorInputs,
  ): { isOver: boolean; edit: ServiceEdit | undefined } {
    const { service, wall } = world;
    // If no replica runs at all, the update has achieved nothing yet.
    const isServing = slots.some((slot) => isOccupied(slot) && isUp(slot.current, world));
    const unplaced = new Set(isServing ? slots.filter(hasNoPlace).map(({ key }) => key) : []);
    if (
      keepsVersion ||
      slots.some(isPending) ||
      this.#fetching.size > 0 ||
      this.#deferred.size > 0 ||
      this.#turns
        .entries()
        .some(([key, { state }]) => state === "monitored" || (state !== "over" && !unplaced.has(key)))
    ) {
      const waitingFor = slots.some(({ update }) => update === "waiting") ? updateObstacle(world) : undefined;
      const trial = `in progress: waiting for a task of the new version to keep running for ${trialMs(service) / 1000} s`;
      const otherWait = firstDataWait(slots, world) ?? (this.showsTrial(slots, world) ? trial : undefined);
      return { isOver: false, edit: inProgress(service, waitingFor, wall, otherWait) };
    }
    const failed = lastHolder(slots.find(({ update }) => update === "failed")?.tasks ?? []);
    return { isOver: true, edit: failed ? paused(service, dueTo(failed), wall) : completed(service, wall) };
  }
}

function firstDataWait(slots: readonly Slot[], world: OrchestratorInputs): string | undefined {
  const waiting = slots.filter(({ update }) => update === "waiting");
  const [slot] = waiting.sort((a, b) => Number(a.place.slot - b.place.slot));
  const task = slot && taskOf(slot);
  return task && (world.volumes.dataWait(task) ?? world.volumes.blockedWait(task));
}

/** The task that a previous leader created for this update. Failures that it handled are left to the restart policy. */
function begunTask({ tasks }: Slot, service: Service): Task | undefined {
  const startedAt = timestampMs(service.updateStatus?.startedAt);
  const task = tasks.findLast((task) => isDesiredRunning(task) && isOfVersion(service, task));
  if (!task || createdAt(task) < startedAt || task.crashes) return undefined;
  // An additional replica that cannot be scheduled does not block the update.
  return (task.displaces ?? tasks.length > 1) || stateOf(task) >= TaskState.ASSIGNED ? task : undefined;
}

/** A turn's next state, and its task if that has exited too early. */
function advance(
  turn: Exclude<UpdateTurn, { state: "over" }>,
  slot: Slot | undefined,
  world: OrchestratorInputs,
): { next: UpdateTurn; exited?: Task } {
  if (turn.state === "rejected") return { next: { state: "over", endedAt: world.now }, exited: turn.task };
  const task = slot?.tasks.find(({ id }) => id === turn.taskId);
  const over: UpdateTurn = { state: "over", endedAt: turn.state === "monitored" ? turn.endedAt : world.now };
  const monitorMs = durationMs(updateConfigOf(world.service)?.monitor, UPDATE_MONITOR_MS);
  // A task that stops working within the period has failed, however long its stop and its cleanup take.
  const hasOutlasted =
    turn.state === "monitored" && !task?.status?.ending && hasPassed(turn.endedAt + monitorMs, world);
  if (!slot || hasOutlasted) return { next: over };
  if (task && hasExitedByItself(task)) return { next: over, exited: task };
  if (turn.state === "monitored") return { next: task && !isOver(task) ? turn : over };

  if (task && isDesiredRunning(task)) {
    // A task on a lost node is not stopped until its successor runs, so that successor's failure must end the turn.
    const successors = slot.tasks.slice(slot.tasks.indexOf(task) + 1);
    const exited = successors.find((other) => hasExitedByItself(other) && !isOutdated(other, world));
    if (exited) return { next: over, exited };
    const runs = stateOf(task) === TaskState.RUNNING && !slot.stops.some((stop) => stop.task === task);
    return runs ? advance({ state: "monitored", taskId: task.id, endedAt: world.now }, slot, world) : { next: turn };
  }
  // The task was stopped before it ran, as in a failover. The turn passes to its replacement.
  const replacement = slot.tasks.findLast(isDesiredRunning);
  if (!replacement || isOutdated(replacement, world)) return { next: over };
  return advance({ state: "starting", taskId: replacement.id }, slot, world);
}

/**
 * Whether the task is a one-shot that has completed as expected. Docker counts every early exit as a failure, which
 * would pause or roll back a migration that other services wait for.
 */
function isSuccessfulMigration(task: Task, slots: readonly Slot[], world: OrchestratorInputs): boolean {
  if (!hasCompletedAsExpected(task)) return false;
  const endangersOthers = slots.some((slot) => isPending(slot) && isOccupied(slot));
  return !endangersOthers && world.isPrerequisite();
}

function failureAction(failed: Task, world: OrchestratorInputs): ServiceEdit | undefined {
  const { service, wall } = world;
  const action = updateConfigOf(service)?.failureAction;
  if (action === UpdateConfig_FailureAction.CONTINUE) return undefined;
  if (action !== UpdateConfig_FailureAction.ROLLBACK || isRollingBack(service) || !service.previousSpec) {
    return paused(service, dueTo(failed), wall);
  }
  const obstacle = world.rollbackObstacle();
  if (obstacle !== undefined) return paused(service, `${dueTo(failed)}; it cannot be rolled back: ${obstacle}`, wall);
  const message = [`update rolled back ${dueTo(failed)}`, ...skippedVersionWarnings(service)].join("; ");
  return (current) => rolledBack(current, message, wall);
}

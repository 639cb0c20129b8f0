/**
 * Judges an update or a rollback within one plan: which slots have had their turn, which new tasks have failed, and the
 * resulting `UpdateStatus`. It reads `Rollout.update` and the slots' turns, and collects their changes. It replaces no
 * task itself. This module is pure.
 */
import {
  type Task,
  SlotTurn_State,
  type SlotTurn,
  type UpdateProgress,
  UpdateProgressSchema,
} from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState, UpdateConfig_FailureAction, type UpdateFailure } from "#proto/docker/swarmkit/types_pb.js";
import { durationMs, UPDATE_MONITOR_MS } from "../../../common/defaults.ts";
import { isDesiredRunning, isOver, isRefused, slotOf, stateOf } from "../../../common/tasks.ts";
import { isOutdated, isUp, updateObstacle } from "../slots/causes.ts";
import { hasPassed, type OrchestratorInputs } from "../inputs.ts";
import { hasCompletedAsExpected } from "../tasks/one-shot.ts";
import { hasExitedByItself } from "../../records/restarts.ts";
import { isOccupied, type Slot, taskOf } from "../slots/slot.ts";
import { isOfVersion } from "../tasks/task.ts";
import { lastHolder } from "../../records/slot.ts";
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
  updateFailureOf,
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
import { type TurnChange, turnDuring, turnTransitions } from "../../records/turn.ts";
import { create } from "@bufbuild/protobuf";
import { versionOf } from "../../../../store/objects.ts";

const { NONE, STARTING, REJECTED, MONITORED, OVER } = SlotTurn_State;

/** The status explains a wait for the trial once it has lasted this long. */
const EXPLAIN_TRIAL_MS = 15_000;

const isPending = ({ update }: Slot): boolean => update === "due" || update === "waiting";

const hasNoPlace = (slot: Slot): boolean => isOccupied(slot) && isStillUnplaced(slot.successor ?? slot.current);

const dueTo = (taskId: string): string => `due to failure or early termination of task ${taskId}`;

const hasEnded = ({ state }: SlotTurn): boolean => state === MONITORED || state === OVER;

/** When the turn's task ran or failed, in monotonic milliseconds. */
const endedAt = ({ endedMs }: SlotTurn, world: OrchestratorInputs): number => world.since(`turn ${endedMs}`, endedMs);

export class UpdateRun {
  readonly progress: UpdateProgress;
  /** What this plan changes in each slot's turn, by the slot's key. */
  readonly changes = new Map<string, TurnChange>();
  /** The stored turns with those changes. */
  readonly #turns = new Map<string, SlotTurn>();
  readonly #world: OrchestratorInputs;
  readonly #begunAt: number;

  /** The stored update, or one that begins with this plan. Undefined if the service is not being updated. */
  static of(slots: readonly Slot[], world: OrchestratorInputs): UpdateRun | undefined {
    const { service, rollout } = world;
    if (service.startHold !== "" || isUpdatePaused(service)) return undefined;
    if (rollout.update) return new UpdateRun(rollout.update, world);
    // A spec that only cancels an earlier update's successors is reported as an update too, as on Docker.
    const cancelsSuccessor = ({ stops }: Slot) =>
      stops.some(({ task, reason }) => reason === "superseded" && isOutdated(task, world));
    const isNeeded = slots.some(isPending) || (!service.updateStatus && slots.some(cancelsSuccessor));
    return isNeeded || isUpdateUnderWay(service) ? UpdateRun.begin(slots, world) : undefined;
  }

  /** `hadTurn` says which slots the update has reached before it had a record. */
  static begin(slots: readonly Slot[], world: OrchestratorInputs, hadTurn = (_slot: Slot) => false): UpdateRun {
    const total = slots.filter((slot) => isPending(slot) || hadTurn(slot) || isInBatch(slot, world)).length;
    const progress = create(UpdateProgressSchema, { id: versionOf(world.service), total, begunMs: world.wall });
    const run = new UpdateRun(progress, world);
    for (const slot of slots) {
      const ended = isInBatch(slot, world) ? slot.tasks.filter(isEndedOrStopped) : [];
      if (ended.length === 0) continue;
      // The cause of a failure before this deploy may have been removed since, so the restart gets its chance.
      const failed = slot.phase !== "finished" && slot.update !== "failed" ? ended.filter(isOver) : [];
      run.change(slot.key, { endedBefore: ended.map(({ id }) => id), failedBefore: failed.map(({ id }) => id) });
    }
    return run;
  }

  private constructor(progress: UpdateProgress, world: OrchestratorInputs) {
    this.progress = progress;
    this.#world = world;
    this.#begunAt = world.since(`update ${progress.id}`, progress.begunMs);
    for (const { key, turn } of world.view.slotsOfService(world.service.id)) {
      if (turn?.updateId === progress.id) this.#set(key, turn);
    }
  }

  #set(key: string, turn: SlotTurn): void {
    this.#turns.set(key, turn);
    // `world.since` forgets a time that one plan does not ask for.
    if (hasEnded(turn)) endedAt(turn, this.#world);
  }

  change(key: string, change: TurnChange): void {
    this.#set(key, { ...turnDuring(this.progress.id, this.#turns.get(key)), ...change });
    this.changes.set(key, { ...this.changes.get(key), ...change });
  }

  hadEnded(task: Task): boolean {
    return this.#turns.get(slotOf(task))?.endedBefore.includes(task.id) ?? false;
  }

  /** `wasBroken` says that the slot did not work before, so that a failure may not be the release's fault. */
  beginTurn(task: Task, wasBroken = false): void {
    this.change(slotOf(task), turnTransitions.begun(task, wasBroken));
  }

  awaitImage(current: Task): void {
    if (!this.#turns.get(slotOf(current))?.awaitsImage) this.change(slotOf(current), { awaitsImage: true });
  }

  /** Records a turn whose fetch or start check failed. */
  reject(task: Task, wasBroken: boolean): void {
    this.change(slotOf(task), turnTransitions.rejected(updateFailureOf(task), wasBroken));
  }

  /** Whether a failed fetch or check was already counted for the slot. Its retries do not count as further failures. */
  wasRejected({ key }: Slot): boolean {
    return this.#turns.get(key)?.rejection !== undefined;
  }

  hasHadTurn({ key }: Slot): boolean {
    return (this.#turns.get(key)?.state ?? NONE) !== NONE;
  }

  hasFailed({ key }: Slot): boolean {
    return Boolean(this.#turns.get(key)?.failedTaskIds.length);
  }

  /** How the slot's turn still counts against the parallelism, if it does. */
  turnOf(slot: Slot, world: OrchestratorInputs): "starting" | "delay" | undefined {
    const turn = this.#turns.get(slot.key);
    if (!turn || turn.state === NONE || hasNoPlace(slot)) return undefined;
    if (!hasEnded(turn)) return "starting";
    const delayMs = durationMs(updateConfigOf(world.service)?.delay, 0);
    return hasPassed(endedAt(turn, world) + delayMs, world) ? undefined : "delay";
  }

  /** Takes note of what the new tasks did since the last plan. Returns the failure action, if that ends the run. */
  observe(slots: readonly Slot[], world: OrchestratorInputs): ServiceEdit | undefined {
    const byKey = new Map(slots.map((slot) => [slot.key, slot]));
    for (const [key, turn] of this.#turns) if (turn.awaitsImage) this.#adoptReplacement(key, byKey.get(key), world);
    for (const slot of slots) this.#followPendingSlot(slot, world);
    const exits = this.#exitsInBatch(slots, world);
    for (const [key, turn] of this.#turns) {
      if (turn.state === NONE || turn.state === OVER) continue;
      const { change, exited } = advance(turn, byKey.get(key), world);
      if (change) this.change(key, change);
      const hasFailed = exited && !isSuccessfulMigration(exited, slots, world);
      const failure = turn.state === REJECTED ? turn.rejection : hasFailed && updateFailureOf(exited);
      if (!failure) continue;
      if (turn.wasBroken) this.change(key, { deferred: failure });
      else exits.set(key, failure);
    }
    const deferred = [...this.#turns].flatMap(([key, { deferred: failure }]) => (failure ? { key, failure } : []));
    const defers = () =>
      isGuarded(world.service) &&
      slots.some((slot) => isWorkingAndOutdated(slot, world) || isWorkingAndHeldBack(slot, world));
    if (deferred.length > 0 && !defers()) {
      for (const { key, failure } of deferred) {
        if (!exits.has(key)) exits.set(key, failure);
        this.change(key, { deferred: undefined });
      }
    }
    for (const [key, { taskId }] of exits) {
      this.change(key, { failedTaskIds: [...new Set(this.#turns.get(key)?.failedTaskIds).add(taskId)] });
    }
    const [failure] = exits.values();
    if (!failure) return undefined;
    const failures = this.#turns.values().reduce((sum, { failedTaskIds }) => sum + failedTaskIds.length, 0);
    // The limit is a 32-bit float, in which 0.7 is slightly less than 7/10.
    const ratio = Math.fround(failures / this.progress.total);
    if (ratio <= (updateConfigOf(world.service)?.maxFailureRatio ?? 0)) return undefined;
    const action = failureAction(failure.taskId, world);
    return action && withFailure(action, failure);
  }

  /** Monitors the replacement of a task that ended while its slot waited for the image, so that its failure counts. */
  #adoptReplacement(key: string, slot: Slot | undefined, world: OrchestratorInputs): void {
    if (slot && isOccupied(slot) && !isOutdated(slot.current, world)) this.beginTurn(slot.current);
    else if (!slot || !(isPending(slot) || slot.phase === "interrupted")) this.change(key, { awaitsImage: false });
  }

  /**
   * A slot can get the new version outside a turn, as when it restarts or its pin is released. Count that as the slot's
   * turn, and monitor it.
   */
  #followPendingSlot(slot: Slot, world: OrchestratorInputs): void {
    if (!isOccupied(slot) || this.hasHadTurn(slot)) return;
    if (!this.#turns.get(slot.key)?.wasDue) {
      // Its successor may be older than the update.
      if (slot.phase === "replacing" && isPending(slot)) this.change(slot.key, { wasDue: true });
    } else if (slot.update === "none" && isOfVersion(world.service, slot.current)) {
      this.beginTurn(slot.current, isOnTrial(world) && !isInBatch(slot, world));
    }
  }

  /**
   * While working slots wait, every exit in the batch is a failure, also outside a turn of this run. A release that is
   * deployed again would otherwise wait forever.
   */
  #exitsInBatch(slots: readonly Slot[], world: OrchestratorInputs): Map<string, UpdateFailure> {
    const batch = slotsAwaitingTrial(slots, world).length > 0 ? slots.filter((slot) => isInBatch(slot, world)) : [];
    const exits = new Map<string, UpdateFailure>();
    for (const slot of batch) {
      const task = lastHolder(slot.tasks);
      if (!task || this.hasFailed(slot) || isOutdated(task, world)) continue;
      if (this.#turns.get(slot.key)?.failedBefore.includes(task.id)) continue;
      // A task that is not restarted can pass no trial, even if a drain has stopped it.
      const isFailure = slot.phase === "finished" ? slot.update === "none" && isOver(task) : hasExitedByItself(task);
      if (isFailure) exits.set(slot.key, updateFailureOf(task));
    }
    return exits;
  }

  /** Whether working slots have waited for the trial for long enough, or will, to report it. */
  showsTrial(slots: readonly Slot[], world: OrchestratorInputs): boolean {
    const lacksNode = (slot: Slot) =>
      isOccupied(slot) && isRefused(slot.current) && slot.current.desiredState === TaskState.RUNNING;
    const isTrying = (slot: Slot) =>
      isInBatch(slot, world) && (this.turnOf(slot, world) !== "starting" || lacksNode(slot));
    if (!slots.some(isTrying) || slotsAwaitingTrial(slots, world).length === 0) return false;
    const lastTurnAt = maxOf(
      [...this.#turns.values()].filter(hasEnded).map((turn) => endedAt(turn, world)),
      this.#begunAt,
    );
    return trialMs(world.service) >= EXPLAIN_TRIAL_MS || hasPassed(lastTurnAt + EXPLAIN_TRIAL_MS, world);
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
    const isOpen = ([key, { state, awaitsImage, deferred }]: [string, SlotTurn]) =>
      awaitsImage ||
      deferred ||
      state === MONITORED ||
      ((state === STARTING || state === REJECTED) && !unplaced.has(key));
    if (keepsVersion || slots.some(isPending) || this.#turns.entries().some(isOpen)) {
      const waitingFor = slots.some(({ update }) => update === "waiting") ? updateObstacle(world) : undefined;
      const trial = `in progress: waiting for a task of the new version to keep running for ${trialMs(service) / 1000} s`;
      const otherWait = firstDataWait(slots, world) ?? (this.showsTrial(slots, world) ? trial : undefined);
      return { isOver: false, edit: inProgress(service, waitingFor, wall, otherWait) };
    }
    const failed = lastHolder(slots.find(({ update }) => update === "failed")?.tasks ?? []);
    return { isOver: true, edit: failed ? paused(service, dueTo(failed.id), wall) : completed(service, wall) };
  }
}

function firstDataWait(slots: readonly Slot[], world: OrchestratorInputs): string | undefined {
  const waiting = slots.filter(({ update }) => update === "waiting");
  const [slot] = waiting.sort((a, b) => Number(a.place.slot - b.place.slot));
  const task = slot && taskOf(slot);
  return task && (world.volumes.dataWait(task) ?? world.volumes.blockedWait(task));
}

/** The change of a turn that has begun, and its task if that has exited too early. */
function advance(
  turn: SlotTurn,
  slot: Slot | undefined,
  world: OrchestratorInputs,
): { change?: TurnChange; exited?: Task } {
  const over = turnTransitions.over(turn, world.wall);
  if (turn.state === REJECTED || !slot) return { change: over };
  // The task's last report may have finished it.
  const task = slot.tasks.find(({ id }) => id === turn.taskId) ?? world.view.get("task", turn.taskId);
  const monitorMs = durationMs(updateConfigOf(world.service)?.monitor, UPDATE_MONITOR_MS);
  // A task that stops working within the period has failed, however long its stop and its cleanup take.
  const hasOutlasted =
    turn.state === MONITORED && !task?.status?.ending && hasPassed(endedAt(turn, world) + monitorMs, world);
  if (hasOutlasted) return { change: over };
  if (task && hasExitedByItself(task)) return { change: over, exited: task };
  if (turn.state === MONITORED) return task && !isOver(task) ? {} : { change: over };

  const after = (change: TurnChange) => {
    const next = advance({ ...turn, ...change }, slot, world);
    return { ...next, change: { ...change, ...next.change } };
  };
  if (task && isDesiredRunning(task)) {
    // A task on a lost node is not stopped until its successor runs, so that successor's failure must end the turn.
    const successors = slot.tasks.slice(slot.tasks.indexOf(task) + 1);
    const exited = successors.find((other) => hasExitedByItself(other) && !isOutdated(other, world));
    if (exited) return { change: over, exited };
    const runs = stateOf(task) === TaskState.RUNNING && !slot.stops.some((stop) => stop.task === task);
    return runs ? after(turnTransitions.running(world.wall)) : {};
  }
  // The task was stopped before it ran, as in a failover. The turn passes to its replacement.
  const replacement = slot.tasks.findLast(isDesiredRunning);
  return replacement && !isOutdated(replacement, world)
    ? after(turnTransitions.passedOn(replacement))
    : { change: over };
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

function failureAction(taskId: string, world: OrchestratorInputs): ServiceEdit | undefined {
  const { service, wall } = world;
  const action = updateConfigOf(service)?.failureAction;
  if (action === UpdateConfig_FailureAction.CONTINUE) return undefined;
  if (action !== UpdateConfig_FailureAction.ROLLBACK || isRollingBack(service) || !service.previousSpec) {
    return paused(service, dueTo(taskId), wall);
  }
  const obstacle = world.rollbackObstacle();
  if (obstacle !== undefined) return paused(service, `${dueTo(taskId)}; it cannot be rolled back: ${obstacle}`, wall);
  const message = [`update rolled back ${dueTo(taskId)}`, ...skippedVersionWarnings(service)].join("; ");
  return (current) => rolledBack(current, message, wall);
}

/**
 * Decides which slots may replace their task now, within the service's update parallelism and delay (the "budget"). A
 * "turn" is the permission for one replacement, and a "move" is a replacement for a drain or a rebalance. Slots that
 * are down or being replaced use up the budget, as `shareOf` decides. The remainder goes to updates,
 * then to drains, then to rebalancing. This module is pure.
 *
 * For example, with a parallelism of 2: slot 1 is restarting, and slots 2 and 3 are on a drained node. With stop-first,
 * slot 2 moves and slot 3 waits, since two slots are then out of service. With start-first, both move.
 */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState, type UpdateConfig } from "#proto/docker/swarmkit/types_pb.js";
import { isStateful } from "../../../../volumes/storage.ts";
import { durationMs } from "../../../common/defaults.ts";
import { isDrained, isOver, isRefused, stateOf, createdAt } from "../../../common/tasks.ts";
import { handoverOf, isOutdated, isToLeaveNode, isUp } from "./causes.ts";
import { leftInDrain } from "../moves/drain.ts";
import { hasPassed, type OrchestratorInputs, stateSince } from "../inputs.ts";
import { isMoveCause, isOccupied, type OccupiedSlot, type Slot, taskOf } from "./slot.ts";
import { isFirstOfMove } from "./starts.ts";
import { handoverStop, turnStops } from "./stops.ts";
import { moveMonitorMs } from "../tasks/task.ts";
import type { UpdateRun } from "../updates/update-run.ts";
import { updateConfigOf, updatesStartFirst } from "../../records/update-status.ts";
import { awaitsLostNode, isInBatch, isWorking, overlapsInTrial } from "../rollouts/batch.ts";
import { isOnTrial } from "../../records/rollout.ts";
import { isInCrashLoop } from "../tasks/crashes.ts";

/** The decision on a slot's request for a turn: either "admitted", or what the slot has to wait for. */
export type Admission = "admitted" | "turn" | "delay" | "update";

interface BudgetShare {
  /** Whether the slot has a successor, was replaced a moment ago, is out of service, or none of these. */
  readonly state: "replacing" | "settling" | "down" | "free";
  /** Whether the slot counts against the parallelism of an update. `state` decides this for moves. */
  readonly delaysUpdate: boolean;
}

class Budget {
  readonly used = { replacing: 0, settling: 0, down: 0, free: 0, byUpdate: 0 };
  readonly #shares = new Map<Slot, BudgetShare>();

  set(slot: Slot, share: BudgetShare): void {
    const before = this.#shares.get(slot);
    if (before) this.#count(before, -1);
    this.#count(share, 1);
    this.#shares.set(slot, share);
  }

  #count({ state, delaysUpdate }: BudgetShare, change: number): void {
    this.used[state] += change;
    if (delaysUpdate) this.used.byUpdate += change;
  }
}

/** In Docker's API, a parallelism of 0 means all at once. */
const parallelismOf = (config: UpdateConfig | undefined): number =>
  Number(config ? config.parallelism : 1n) || Number.POSITIVE_INFINITY;

/** Decides on every slot that is due to begin a replacement, or to stop its old task in a stop-first move. */
export function admitReplacements(
  slots: readonly Slot[],
  run: UpdateRun | undefined,
  world: OrchestratorInputs,
  mayAsk: (slot: Slot) => boolean = () => true,
): Map<Slot, Admission> {
  const { service } = world;
  const admissions = new Map<Slot, Admission>();
  const updates = run ? updateQueue(slots, run, world).filter(mayAsk) : [];
  const moves = slots.filter(isOccupied).filter(({ cause }) => isMoveCause(cause));
  if (updates.length === 0 && moves.length === 0) return admissions;

  const budget = new Budget();
  const { used } = budget;
  const isDraining = moves.some(({ cause }) => cause === "drain");
  for (const slot of slots) budget.set(slot, shareOf(slot, run, isDraining, world));

  if (run)
    for (const [slot, admission] of admitUpdates(updates, slots, run, budget, world)) admissions.set(slot, admission);

  const parallelism = parallelismOf(service.spec?.update);
  const isStopFirst = ({ cause, current }: OccupiedSlot) => handoverOf(cause, current, service).isStopFirst;
  // Other slots may have gone down since a stop-first move began, so check the budget again before the old task stops.
  for (const slot of moves.filter((move) => isStopFirst(move) && handoverStop(move, world))) {
    const fits = used.down < parallelism;
    admissions.set(slot, fits ? "admitted" : "turn");
    if (fits) budget.set(slot, { state: "down", delaysUpdate: false });
  }

  const isUpdateQueued = updates.some((slot) => admissions.get(slot) !== "admitted" && !awaitsLostNode(slot, world));
  for (const slot of moveQueue(moves, world).filter(mayAsk)) {
    const inUse = used.replacing + used.settling + (isStopFirst(slot) ? used.down : 0);
    if (isUpdateQueued) admissions.set(slot, "update");
    else if (inUse >= parallelism) admissions.set(slot, used.settling > 0 ? "delay" : "turn");
    else {
      admissions.set(slot, "admitted");
      budget.set(slot, { state: "replacing", delaysUpdate: false });
    }
  }
  return admissions;
}

/** Decides which of the slots in `queue` may be updated now, and charges them to the budget. */
function admitUpdates(
  queue: readonly Slot[],
  slots: readonly Slot[],
  run: UpdateRun,
  budget: Budget,
  world: OrchestratorInputs,
): Map<Slot, Admission> {
  const admissions = new Map<Slot, Admission>();
  const parallelism = parallelismOf(updateConfigOf(world.service));
  // Slots on lost nodes go last, and count only against each other.
  const lost = new Set(slots.filter((slot) => awaitsLostNode(slot, world)));
  const lostTurns = [...lost].filter((slot) => run.turnOf(slot, world)).length;
  const areOthersQueued = queue.some((slot) => !lost.has(slot));
  // If the update is still running, it tolerates its failures (`max_failure_ratio`), so failed slots make room.
  let taken = slots.filter((slot) => isInBatch(slot, world) && !lost.has(slot) && !run.hasFailed(slot)).length;

  for (const slot of queue) {
    const hasTurn = lost.has(slot)
      ? !areOthersQueued && budget.used.byUpdate + lostTurns < parallelism
      : budget.used.byUpdate < parallelism;
    const joinsBatch = isOnTrial(world) && isWorking(slot, world) && !isInBatch(slot, world);
    const fits = hasTurn && (!joinsBatch || taken < parallelism);
    admissions.set(slot, fits ? "admitted" : "update");
    if (!fits) continue;
    budget.set(slot, { state: servesDuringUpdate(slot, world) ? "replacing" : "down", delaysUpdate: true });
    if (joinsBatch) taken++;
  }
  return admissions;
}

function servesDuringUpdate(slot: Slot, world: OrchestratorInputs): boolean {
  if (!isOccupied(slot) || !updatesStartFirst(world.service)) return false;
  return !turnStops(slot, world).some(({ task }) => task === slot.current);
}

/**
 * An update waits only for the slots that it, or a move to its version, has taken down, so it can repair a service that
 * is down. A stop-first move also waits for other slots that are down.
 */
function shareOf(slot: Slot, run: UpdateRun | undefined, isDraining: boolean, world: OrchestratorInputs): BudgetShare {
  const isCutOff = awaitsLostNode(slot, world);
  const turn = isCutOff ? undefined : run?.turnOf(slot, world);
  const delaysUpdate = turn !== undefined || (slot.phase === "interrupted" && slot.update === "due");
  if (slot.phase === "replacing") return { state: "replacing", delaysUpdate };
  if (slot.phase === "finished" || slot.phase === "removed") return { state: "free", delaysUpdate };

  const current = isOccupied(slot) ? slot.current : undefined;
  if (current && isUp(current, world)) {
    const isSettling = !isToLeaveNode(current, world) && (turn === "delay" || hasJustMoved(current, world));
    return { state: isSettling ? "settling" : "free", delaysUpdate };
  }
  // A slot that has no node or keeps failing uses no budget, because it would block the drain until its deadline.
  if (current && isRefused(current)) return { state: "free", delaysUpdate };
  if (isDraining && keepsFailing(slot, world)) return { state: "free", delaysUpdate };
  // A slot that is down for a move delays the update, unless it is outdated: the update then replaces it first.
  const isDownForMove = current !== undefined && isFirstOfMove(current) && stateOf(current) < TaskState.RUNNING;
  return { state: "down", delaysUpdate: delaysUpdate || (isDownForMove && !isCutOff && slot.update === "none") };
}

function hasJustMoved(task: Task, world: OrchestratorInputs): boolean {
  if (!task.origin) return false;
  const delayMs = durationMs(world.service.spec?.update?.delay, 0);
  // A rebalance is not urgent, so it sees each replacement stay up before it risks another task.
  const monitorMs = task.origin.requestedAt ? moveMonitorMs(world.service) : 0;
  return !hasPassed(stateSince(task, world) + Math.max(delayMs, monitorMs), world);
}

/** Whether a slot keeps failing for a reason other than a drain. */
function keepsFailing(slot: Slot, world: OrchestratorInputs): boolean {
  const task = taskOf(slot);
  // A move's first task has taken the place of one that was running.
  if (!task || !isInCrashLoop(task, world) || (isFirstOfMove(task) && !isOver(task))) return false;
  if (slot.phase === "interrupted" && isDrained(world.node(task.nodeId))) return false;
  return !(task.origin && isDrained(world.node(task.origin.nodeId)) && leftInDrain(task, world, task.origin.nodeId));
}

/** The slots that are waiting to be updated, in the order in which they get their turns. */
function updateQueue(slots: readonly Slot[], run: UpdateRun, world: OrchestratorInputs): Slot[] {
  const downForMove: Slot[] = [];
  const broken: Slot[] = [];
  const onTrial: Slot[] = [];
  const unstable: Slot[] = [];
  const drained: Slot[] = [];
  const others: Slot[] = [];
  const restarting: Slot[] = [];
  const repeated: Slot[] = [];
  for (const slot of slots) {
    if (slot.update !== "due" || run.turnOf(slot, world)) continue;
    if (slot.phase !== "finished" && !(isOccupied(slot) && canBeginUpdate(slot, world))) continue;
    const task = slot.phase === "finished" ? slot.last : slot.current;
    if (run.hasHadTurn(slot)) repeated.push(slot);
    else if (isOccupied(slot) && isInMove(slot)) downForMove.push(slot);
    else if (!isWorking(slot, world)) broken.push(slot);
    else if (isInBatch(slot, world)) onTrial.push(slot);
    // The checks that precede a stop (`fetch-first.ts`) protect only a running task.
    else if (stateOf(task) !== TaskState.RUNNING) restarting.push(slot);
    else if (isInCrashLoop(task, world)) unstable.push(slot);
    else if (isDrained(world.node(task.nodeId))) drained.push(slot);
    else others.push(slot);
  }
  return [
    ...downForMove,
    ...oldestMemberLast(broken),
    ...oldestMemberLast(onTrial),
    ...oldestMemberLast(unstable),
    ...drained,
    ...oldestMemberLast(others),
    ...restarting,
    ...repeated,
  ];
}

/**
 * Orders stateful slots from the newest task to the oldest. The later a database cluster's primary is replaced, the
 * fewer failovers the update causes. It is rarely the newest member, and in a new cluster it is usually in slot 1.
 */
function oldestMemberLast(slots: Slot[]): Slot[] {
  if (!slots.some((slot) => isOccupied(slot) && isStateful(slot.current))) return slots;
  const ageRank = (slot: Slot) => (isOccupied(slot) ? createdAt(slot.current) : Number.MAX_SAFE_INTEGER);
  return slots.toReversed().sort((a, b) => ageRank(b) - ageRank(a));
}

/**
 * An update cannot begin in a slot that is failing over, or whose successor is about to take over, or already
 * has the right version and awaits its restart.
 */
function canBeginUpdate(slot: OccupiedSlot, world: OrchestratorInputs): boolean {
  const { successor, retry } = slot;
  if (slot.cause === "failover") return false;
  if (successor && !isOutdated(successor, world) && overlapsInTrial(slot, world)) return false;
  if (retry || (successor && isOver(successor) && !isOutdated(successor, world))) return false;
  return !handoverStop(slot, world);
}

/** Whether a move has created a task in this slot that is not running yet. */
const isInMove = ({ tasks, current, successor = current }: OccupiedSlot): boolean =>
  stateOf(successor) < TaskState.RUNNING && tasks.some(({ move, origin }) => move?.begunAt || origin);

/** The slots that are waiting to move. Drains come before rebalances, because they have a deadline. */
function moveQueue(moves: readonly OccupiedSlot[], world: OrchestratorInputs): OccupiedSlot[] {
  const asking = moves.filter(({ phase, current }) => phase === "running" && isUp(current, world));
  asking.sort((a, b) => Number(a.place.slot - b.place.slot));
  return [...asking.filter(({ cause }) => cause === "drain"), ...asking.filter(({ cause }) => cause === "rebalance")];
}

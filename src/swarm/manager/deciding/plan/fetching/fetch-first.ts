/**
 * Keeps the old task of a stop-first replacement (a "turn") running until the new task's node has the image. An update
 * also needs a node that has capacity for the new task and has checked that the task could start there. This module is
 * pure.
 *
 * The new task is not stored during this wait, and its node is only the scheduler's forecast. It therefore needs no
 * address, port, reservation or volume, and a new leader simply finds a replacement that has not begun.
 */
import { create } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import type { Node, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState, TaskStatusSchema } from "#proto/docker/swarmkit/types_pb.js";
import { hasDiskPressure } from "../../../../status/conditions.ts";
import { nodeNameOf } from "../../../../status/names.ts";
import { asPredecessor, followsDataTo } from "../../records/predecessor.ts";
import type { Forecast, PlacementRefusal, PlannedReplacement } from "../../scheduler/forecast.ts";
import { isDesiredRunning, isLost, isReconnecting, isRefused, stateOf, createdAt } from "../../../common/tasks.ts";
import { hasPassed, type OrchestratorInputs } from "../inputs.ts";
import { type Admission, admitReplacements } from "../slots/budget.ts";
import { handoverOf } from "../slots/causes.ts";
import { isOccupied, type OccupiedSlot, type Slot, type WaitReason } from "../slots/slot.ts";
import { type SlotStep, slotSteps } from "../slots/steps.ts";
import { asShutDown } from "../../records/slot.ts";
import { nextTask } from "../tasks/next-task.ts";
import type { UpdateRun } from "../updates/update-run.ts";
import {
  byDigest,
  canPrefetch,
  checkKey,
  fetchesFirst,
  runsImageOf,
  canCheck,
  type FetchResult,
  type ImageRequest,
} from "./fetch-rules.ts";
import { mayWaitForRoom, outdatedTasksOfOtherUpdates } from "./room.ts";

/** The nodes of this many queued slots prefetch the image. */
const LOOKAHEAD = 8;
/** A forecast is repeated at this interval, because the other services and nodes that it depends on trigger no plan. */
const RECHECK_MS = 1_000;
/** Each slot that waits for room costs a forecast of its own, so a large service repeats them less often. */
const RECHECK_PER_SLOT_MS = 20;
const RETRY_MS = 5_000;
/** The longest that a forecast waits for a new task to be scheduled. */
const SCHEDULING_MS = 5_000;

interface FetchFailure {
  readonly reason: WaitReason;
  readonly retryAt: number;
}

/** The state that is kept from one plan of a service to the next, as long as its spec is unchanged. */
export interface FetchState {
  readonly requests: readonly ImageRequest[];
  /** The failed fetches and checks, by the ID of the old task, which keeps running. */
  readonly failures: ReadonlyMap<string, FetchFailure>;
  /** By `checkKey`: the nodes on which the new task could not start, with their reasons. */
  readonly unfit: ReadonlyMap<string, ReadonlyMap<string, string>>;
}

export interface FetchInputs {
  readonly previous: FetchState | undefined;
  readonly forecast: (rounds: readonly (readonly PlannedReplacement[])[]) => Forecast;
  readonly refusals: (turns: readonly Turn[], leaving: readonly Task[]) => Map<Turn, PlacementRefusal>;
  readonly resultOf: (request: ImageRequest) => FetchResult | undefined;
}

interface Turn extends PlannedReplacement {
  readonly slot: OccupiedSlot;
  /** Whether it stops a working task before the new one runs. */
  readonly interrupts: boolean;
}

interface Batch {
  /** The admitted turns that would stop a working task now. */
  readonly interrupting: readonly Turn[];
  readonly queued: readonly Turn[];
  /** Undefined while a new task of the service has yet to be scheduled, or a slot to be removed. */
  readonly forecast: Forecast | undefined;
}

/** Admits the slots' turns, and returns the steps of all slots. Without `inputs`, no step waits for an image. */
export function stepsAfterFetching(
  slots: readonly Slot[],
  run: UpdateRun | undefined,
  inputs: FetchInputs | undefined,
  world: OrchestratorInputs,
): { steps: SlotStep[]; fetching?: FetchState } {
  const isNeeded = fetchesFirst(world.service) && slots.some(isReplaced);
  if (inputs && isNeeded) return new FetchPlan(run, inputs, world).of(slots);
  const admissions = admitReplacements(slots, run, world);
  return { steps: slots.flatMap((slot) => slotSteps(slot, admissions.get(slot), world)) };
}

const isReplaced = (slot: Slot): slot is OccupiedSlot =>
  isOccupied(slot) && (slot.update === "due" || (slot.cause === "drain" && slot.phase === "running"));

class FetchPlan {
  readonly #run: UpdateRun | undefined;
  readonly #inputs: FetchInputs;
  readonly #world: OrchestratorInputs;
  readonly #steps = new Map<Slot, SlotStep[]>();
  readonly #failures = new Map<string, FetchFailure>();
  readonly #unfit: Map<string, ReadonlyMap<string, string>>;
  /** The slots whose new task no node can take. They leave their turns to the others. */
  readonly #withoutRoom = new Map<Slot, WaitReason>();
  #requests: ImageRequest[] = [];

  constructor(run: UpdateRun | undefined, inputs: FetchInputs, world: OrchestratorInputs) {
    this.#run = run;
    this.#inputs = inputs;
    this.#world = world;
    this.#unfit = new Map(inputs.previous?.unfit);
  }

  of(slots: readonly Slot[]): { steps: SlotStep[]; fetching: FetchState } {
    const { interrupting, queued, forecast } = this.#batchWithRoom(slots);
    if (forecast) {
      this.#awaitNodes(interrupting, forecast);
      if (this.#failures.size === 0) for (const { task } of queued) this.#prefetch(task, forecast);
    } else {
      for (const turn of interrupting) this.#postpone(turn, { for: "successor's node" });
      this.#requests = [...(this.#inputs.previous?.requests ?? [])];
    }
    return {
      steps: [...this.#steps.values()].flat(),
      fetching: { requests: this.#requests, failures: this.#failures, unfit: this.#unfit },
    };
  }

  /**
   * Chooses the turns to take now, leaving out those that would stop a working task although no node fits the new one.
   */
  #batchWithRoom(slots: readonly Slot[]): Batch {
    const world = this.#world;
    let batch = this.#batch(slots);
    if (this.#unplaced(batch).length === 0) return batch;

    const turns = slots.filter(isReplaced).flatMap((slot) => this.#turnIn(slot, slotSteps(slot, "admitted", world)));
    const refused = this.#inputs.refusals(
      turns.filter((turn) => this.#mayWait(turn)),
      [],
    );
    const leaving = outdatedTasksOfOtherUpdates(world.service, world.view);
    const lasting = leaving.length > 0 ? this.#inputs.refusals([...refused.keys()], leaving) : refused;
    const proceeding = new Set<Slot>();
    for (const [turn, { explanation, cause = explanation }] of refused) {
      // The missing resource amounts change often, so only the first task shows them, which saves writes.
      const refusal = this.#withoutRoom.size === 0 ? explanation : cause;
      if (lasting.has(turn)) this.#withoutRoom.set(turn.slot, { for: "room", refusal });
      else proceeding.add(turn.slot);
    }
    world.wake(world.now + RECHECK_MS + RECHECK_PER_SLOT_MS * refused.size);

    // Each remaining turn has room by itself, but they may not have it together.
    const working = new Set<Slot>(turns.filter(({ interrupts }) => interrupts).map(({ slot }) => slot));
    batch = this.#batch(slots);
    while (true) {
      const surplus = new Set(this.#unplaced(batch).filter(({ slot }) => !proceeding.has(slot)));
      if (surplus.size === 0) return batch;
      const kept = new Set<Slot>(batch.interrupting.filter((turn) => !surplus.has(turn)).map(({ slot }) => slot));
      batch = this.#batch(slots, (slot) => kept.has(slot) || !working.has(slot));
    }
  }

  #mayWait({ interrupts, slot, old, task }: Turn): boolean {
    const isUpdate = interrupts && slot.update === "due" && task !== slot.successor;
    return isUpdate && mayWaitForRoom(old, task, this.#world.view);
  }

  /** The turns that must wait for capacity. A turn whose nodes have all failed the start check fails instead. */
  #unplaced({ interrupting, forecast }: Batch): Turn[] {
    if (!forecast || this.#world.view.all("node").some(isReconnecting)) return [];
    return interrupting.filter((turn) => !forecast.has(turn.task) && !turn.unfit && this.#mayWait(turn));
  }

  #batch(slots: readonly Slot[], isCandidate: (slot: Slot) => boolean = () => true): Batch {
    const admitted: Turn[] = [];
    const queued: Turn[] = [];
    for (const [slot, admission] of this.#admit(slots, isCandidate)) {
      if (!isReplaced(slot)) continue;
      if (admission === "admitted") admitted.push(...this.#turnIn(slot, this.#steps.get(slot) ?? []));
      else if (queued.length < LOOKAHEAD) queued.push(...this.#turnIn(slot, slotSteps(slot, "admitted", this.#world)));
    }
    const interrupting = admitted.filter(({ interrupts }) => interrupts);
    // A forecast would count the tasks that this plan removes, although their room is about to be free.
    const isScalingDown = slots.some(({ phase, stops }) => phase === "removed" && stops.length > 0);
    if (isScalingDown || this.#hasUnscheduledTask(admitted)) return { interrupting, queued, forecast: undefined };

    const fresh = (turns: Turn[]) => turns.filter(({ slot, task }) => task !== slot.successor);
    // Place the replacements of working tasks first. If capacity is short, a pending replica would otherwise take it.
    const now = [...interrupting, ...admitted.filter(({ interrupts }) => !interrupts)];
    const forecast = this.#inputs.forecast([fresh(now), ...fresh(queued).map((turn) => [turn])]);
    return { interrupting, queued, forecast };
  }

  #turnIn(slot: OccupiedSlot, steps: readonly SlotStep[]): Turn[] {
    return turnIn(slot, steps, this.#world).map((turn) => {
      const unfit = slot.update === "due" ? this.#unfit.get(checkKey(turn.task)) : undefined;
      // Check results are shared between slots, but another slot's failure must not send this slot away from its data.
      const home = turn.old.nodeId;
      if (!unfit?.has(home) || !isBoundTo(turn, home)) return { ...turn, unfit };
      return { ...turn, unfit: unfit.size > 1 ? new Map([...unfit].filter(([id]) => id !== home)) : undefined };
    });
  }

  /** A slot whose fetch or check has failed leaves its turn to the others for a while. */
  #admit(slots: readonly Slot[], isCandidate: (slot: Slot) => boolean): Map<Slot, Admission> {
    const world = this.#world;
    for (const { current } of slots.filter(isReplaced)) {
      const failure = this.#inputs.previous?.failures.get(current.id);
      if (failure) this.#failures.set(current.id, failure);
    }
    const failureOf = (slot: Slot) => (isOccupied(slot) ? this.#failures.get(slot.current.id) : undefined);
    const mayAsk = (slot: Slot) =>
      isCandidate(slot) && !this.#withoutRoom.has(slot) && hasPassed(failureOf(slot)?.retryAt ?? world.now, world);
    const admissions = admitReplacements(slots, this.#run, world, mayAsk);
    for (const slot of slots) {
      const steps = slotSteps(slot, admissions.get(slot), world);
      const reason = admissions.get(slot) !== "admitted" && (this.#withoutRoom.get(slot) ?? failureOf(slot)?.reason);
      if (reason && isOccupied(slot)) steps.unshift({ do: "wait", task: slot.current, reason });
      this.#steps.set(slot, steps);
    }
    return admissions;
  }

  /** Whether a new task still awaits the scheduler. A forecast would not count it, and might choose the same node. */
  #hasUnscheduledTask(admitted: readonly Turn[]): boolean {
    const world = this.#world;
    const counted = new Set(admitted.map(({ task }) => task));
    const isAdded = (step: SlotStep) => step.do === "create" && !counted.has(step.task);
    const isUnscheduled = (task: Task) =>
      stateOf(task) < TaskState.ASSIGNED &&
      isDesiredRunning(task) &&
      !isRefused(task) &&
      !hasPassed(world.since(task.id, createdAt(task)) + SCHEDULING_MS, world);
    return [...this.#steps].some(([{ tasks }, steps]) => steps.some(isAdded) || tasks.some(isUnscheduled));
  }

  /**
   * Postpones the turns until all their nodes are ready. Turns that are admitted together must begin together, or a
   * parallelism of 0 would mix versions for the length of a download.
   */
  #awaitNodes(turns: readonly Turn[], forecast: Forecast): void {
    const world = this.#world;
    const isSwarmReconnecting = world.view.all("node").some(isReconnecting);
    const ready = new Map<Turn, Node | undefined>();
    let obstacle: WaitReason | undefined;
    for (const turn of turns) {
      const { old, slot, task } = turn;
      const node = world.node((task === slot.successor ? task.nodeId : forecast.get(task)) ?? "");
      const own = world.node(old.nodeId);
      // A node that is briefly disconnected gets no task, which would take the slot from its data or leave it without a
      // node.
      if (!own || isLost(own) || isReconnecting(own) || (!node && isSwarmReconnecting)) {
        this.#postpone(turn, { for: "successor's node" });
        obstacle ??= { for: "successor's node" };
        continue;
      }
      const reason = node ? this.#awaitNode(turn, node) : this.#failIfUnfit(turn);
      if (!reason) ready.set(turn, node);
      else if (!this.#inputs.previous?.failures.has(old.id)) obstacle ??= reason;
    }
    for (const [turn, node] of ready) {
      if (obstacle) this.#postpone(turn, obstacle, node);
      else if (node && turn.task.nodeId === "") turn.task.preferredNodeId = node.id;
    }
  }

  /** Postpones or fails the turn unless its node is ready for the new task, and returns what it has waited for. */
  #awaitNode(turn: Turn, node: Node): WaitReason | undefined {
    const request = this.#requestFor(turn, node);
    if (!request) return undefined;
    const result = this.#inputs.resultOf(request);
    const reason = { for: request.needsImage ? "image" : "check", node: nodeNameOf(node) } as const;
    if (!result) this.#postpone(turn, reason, node);
    else if (result.is === "missing") this.#fail(turn, node, "image", result.error);
    else if (result.is !== "unfit") return undefined;
    else if (isBoundTo(turn, node.id)) this.#fail(turn, node, "check", result.error);
    else {
      // The next forecast chooses among the other nodes.
      const key = checkKey(turn.task);
      this.#unfit.set(key, new Map(this.#unfit.get(key)).set(node.id, result.error));
      this.#postpone(turn, reason);
      this.#world.wake(this.#world.now);
    }
    return reason;
  }

  /** Fails a turn if every possible node has failed the start check. The next attempt checks all nodes again. */
  #failIfUnfit(turn: Turn): WaitReason | undefined {
    const [first] = turn.unfit ?? [];
    if (!first) return undefined;
    this.#unfit.delete(checkKey(turn.task));
    const [nodeId, error] = first;
    const node = this.#world.node(nodeId);
    if (node) this.#fail(turn, node, "check", error);
    else this.#postpone(turn, { for: "successor's node" });
    return { for: "successor's node" };
  }

  #requestFor({ slot, old, task }: Turn, node: Node): ImageRequest | undefined {
    const needsImage = this.#lacksImage(node, task);
    // A GPU's driver may provide the command, so the check borrows the old task's GPU.
    const reservesDevices = Boolean(task.spec?.resources?.reservations?.generic.length);
    const assignedGenericResources = reservesDevices && old.nodeId === node.id ? old.assignedGenericResources : [];
    const needsCheck = slot.update === "due" && task !== slot.successor && canCheck(node);
    if (!needsImage && !needsCheck) return undefined;
    return { nodeId: node.id, task: { ...task, assignedGenericResources }, needsImage, needsCheck, isAwaited: true };
  }

  #lacksImage(node: Node, task: Task): boolean {
    return canPrefetch(node) && !runsImageOf(task, node.id, this.#world.view);
  }

  /** Replaces the turn's steps with a wait. If `node` is given, it fetches the image and checks the task meanwhile. */
  #postpone(turn: Turn, reason: WaitReason, node?: Node): void {
    const { old, slot } = turn;
    const world = this.#world;
    const steps: SlotStep[] = [{ do: "wait", task: old, reason: this.#failures.get(old.id)?.reason ?? reason }];
    if (slot.update === "due") steps.push({ do: "await image", task: old });
    this.#steps.set(slot, [...steps, ...slotSteps(slot, undefined, world)]);
    const request = node && this.#requestFor(turn, node);
    if (request) this.#requests.push(request);
    world.wake(world.now + RECHECK_MS);
  }

  #fail(turn: Turn, node: Node, stage: "image" | "check", error: string): void {
    const { old, slot } = turn;
    const world = this.#world;
    const reason: WaitReason = { for: stage, node: nodeNameOf(node), error };
    this.#failures.set(old.id, { reason, retryAt: world.now + RETRY_MS });
    this.#postpone(turn, reason);
    world.wake(world.now);
    if (slot.update !== "due" || this.#run?.wasRejected(slot)) return;
    const task = rejectedTask(slot, node, error, world);
    this.#steps.get(slot)?.push({ do: "add to history", task, before: old }, { do: "count rejection", task });
  }

  #prefetch(planned: Task, forecast: Forecast): void {
    const node = this.#world.node(forecast.get(planned) ?? "");
    const task = byDigest(planned);
    if (!node || !task || hasDiskPressure(node) || !this.#lacksImage(node, task)) return;
    this.#requests.push({ nodeId: node.id, task, needsImage: true, needsCheck: false, isAwaited: false });
  }
}

/** Whether the new task must run on this node: it is preassigned there, or the slot's data is there. */
const isBoundTo = ({ task }: Turn, nodeId: string): boolean => task.nodeId === nodeId || followsDataTo(task, nodeId);

/** Describes the replacement that an admitted slot's steps would perform. The list is empty if there is none. */
function turnIn(slot: OccupiedSlot, steps: readonly SlotStep[], world: OrchestratorInputs): Turn[] {
  const { cause, current: old } = slot;
  const task = steps.find((step) => step.do === "create" || step.do === "monitor")?.task;
  if (!task) return [];
  const stopping = steps.flatMap((step) => (step.do === "stop" ? step.task : []));
  const isStopFirst = cause === "drain" ? handoverOf(cause, old, world.service).isStopFirst : stopping.includes(old);
  // A node that is lost during the wait has its failover delay to return.
  const mayWork = !isLost(world.node(old.nodeId)) || old.waitReason !== "";
  return [{ slot, old, task, stopping, interrupts: isStopFirst && mayWork && stateOf(old) === TaskState.RUNNING }];
}

/** Builds a rejected task for the slot's history, which is how Docker's clients expect to see a failed update. */
function rejectedTask(slot: OccupiedSlot, node: Node, err: string, world: OrchestratorInputs): Task {
  const timestamp = timestampFromMs(world.wall);
  return {
    ...asShutDown(nextTask(slot, undefined, TaskState.READY, world)),
    nodeId: node.id,
    neverHeldSlot: true,
    predecessor: asPredecessor(slot.current),
    status: create(TaskStatusSchema, {
      state: TaskState.REJECTED,
      message: "preparing",
      err,
      timestamp,
      appliedAt: timestamp,
    }),
  };
}

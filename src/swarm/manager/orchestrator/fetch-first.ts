/**
 * Postpones the steps of a stop-first turn until the new task's node has the image. Pure.
 *
 * The new task does not exist meanwhile: its node is a forecast. So it needs no address, port, reservation or volume beside its
 * predecessor's, and any other leader finds a slot whose turn has not begun.
 */
import { create } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import type { Node, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState, TaskStatusSchema } from "#proto/docker/swarmkit/types_pb.js";
import { hasDiskPressure } from "../../status/conditions.ts";
import { nodeNameOf } from "../../status/names.ts";
import type { Forecast, PlannedReplacement } from "../scheduler/forecast.ts";
import { isDesiredRunning, isLost, isReconnecting, isRefused, stateOf } from "../tasks.ts";
import { type Admission, admit } from "./budget.ts";
import { handoverOf } from "./causes.ts";
import { byDigest, canManagersRelay, canPrefetch, fetchesFirst, runsImageOf } from "./fetch-rules.ts";
import type { FetchResult, ImageRequest } from "./image-fetches.ts";
import { hasPassed, type OrchestratorInputs } from "./inputs.ts";
import { nextTask } from "./next-task.ts";
import { isOccupied, type OccupiedSlot, type Slot, type WaitReason } from "./slot.ts";
import { type SlotStep, slotSteps } from "./steps.ts";
import { asShutDown } from "./stops.ts";
import { createdAt } from "./task.ts";
import type { UpdateRun } from "./update-run.ts";

/** The nodes of this many queued slots prefetch the image. */
const LOOKAHEAD = 8;
/** A forecast depends on other services and on all nodes, whose changes cause no plan. */
const RECHECK_MS = 1_000;
const RETRY_MS = 5_000;
/** The longest that a forecast waits for a new task to be scheduled. */
const SCHEDULING_MS = 5_000;

interface FetchFailure {
  readonly reason: WaitReason;
  readonly retryAt: number;
}

/** What one plan passes on to the next of the same spec. */
export interface FetchState {
  readonly requests: readonly ImageRequest[];
  /** By the ID of the task that keeps running. */
  readonly failures: ReadonlyMap<string, FetchFailure>;
}

export interface FetchInputs {
  readonly previous: FetchState | undefined;
  readonly forecast: (rounds: readonly (readonly PlannedReplacement[])[]) => Forecast;
  readonly resultOf: (nodeId: string, task: Task) => FetchResult | undefined;
}

interface Turn extends PlannedReplacement {
  readonly slot: OccupiedSlot;
  /** Whether it stops a working task before the new one runs. */
  readonly interrupts: boolean;
}

/** Admits the slots' turns, and returns the steps of all slots. Without `inputs`, no step waits for an image. */
export function stepsAfterFetching(
  slots: readonly Slot[],
  run: UpdateRun | undefined,
  inputs: FetchInputs | undefined,
  world: OrchestratorInputs,
): { steps: SlotStep[]; fetching?: FetchState } {
  const isNeeded = fetchesFirst(world.service) && slots.some(isReplaced) && canManagersRelay(world.view);
  if (inputs && isNeeded) return new FetchPlan(run, inputs, world).of(slots);
  const admissions = admit(slots, run, world);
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
  #requests: ImageRequest[] = [];

  constructor(run: UpdateRun | undefined, inputs: FetchInputs, world: OrchestratorInputs) {
    this.#run = run;
    this.#inputs = inputs;
    this.#world = world;
  }

  of(slots: readonly Slot[]): { steps: SlotStep[]; fetching: FetchState } {
    const world = this.#world;
    const admissions = this.#admit(slots);
    const admitted: Turn[] = [];
    const queued: Turn[] = [];
    for (const [slot, admission] of admissions) {
      if (!isReplaced(slot)) continue;
      if (admission === "admitted") admitted.push(...turnIn(slot, this.#steps.get(slot) ?? [], world));
      else if (queued.length < LOOKAHEAD) queued.push(...turnIn(slot, slotSteps(slot, "admitted", world), world));
    }

    const interrupting = admitted.filter(({ interrupts }) => interrupts);
    if (this.#hasUnscheduledTask(admitted)) {
      for (const turn of interrupting) this.#postpone(turn, { for: "successor's node" });
      this.#requests = [...(this.#inputs.previous?.requests ?? [])];
    } else {
      const fresh = (turns: Turn[]) => turns.filter(({ slot, task }) => task !== slot.successor);
      // If there are more replicas than places, a pending one must not make a working one seem to have no replacement.
      const now = [...interrupting, ...admitted.filter(({ interrupts }) => !interrupts)];
      const forecast = this.#inputs.forecast([fresh(now), ...fresh(queued).map((turn) => [turn])]);
      this.#awaitImages(interrupting, forecast);
      if (this.#failures.size === 0) for (const { task } of queued) this.#prefetch(task, forecast);
    }
    return {
      steps: [...this.#steps.values()].flat(),
      fetching: { requests: this.#requests, failures: this.#failures },
    };
  }

  /** A slot whose image was missing leaves its turn to the others for a while. */
  #admit(slots: readonly Slot[]): Map<Slot, Admission> {
    const world = this.#world;
    for (const { current } of slots.filter(isReplaced)) {
      const failure = this.#inputs.previous?.failures.get(current.id);
      if (failure) this.#failures.set(current.id, failure);
    }
    const failureOf = (slot: Slot) => (isOccupied(slot) ? this.#failures.get(slot.current.id) : undefined);
    const mayAsk = (slot: Slot) => hasPassed(failureOf(slot)?.retryAt ?? world.now, world);
    const admissions = admit(slots, this.#run, world, mayAsk);
    for (const slot of slots) {
      const steps = slotSteps(slot, admissions.get(slot), world);
      const failure = admissions.get(slot) !== "admitted" && failureOf(slot);
      if (failure && isOccupied(slot)) steps.unshift({ do: "wait", task: slot.current, reason: failure.reason });
      this.#steps.set(slot, steps);
    }
    return admissions;
  }

  /** A forecast would not count such a replica, and might choose the same node. */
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

  /** Turns that are admitted together begin together: a parallelism of 0 must not mix versions for the length of a download. */
  #awaitImages(turns: readonly Turn[], forecast: Forecast): void {
    const world = this.#world;
    const isSwarmReconnecting = world.view.all("node").some(isReconnecting);
    const ready = new Map<Turn, Node | undefined>();
    let obstacle: WaitReason | undefined;
    for (const turn of turns) {
      const { old, slot, task } = turn;
      const node = world.node((task === slot.successor ? task.nodeId : forecast.get(task)) ?? "");
      const own = world.node(old.nodeId);
      // A node that is briefly disconnected gets no task, which would take the slot from its data or leave it without a node.
      if (!own || isLost(own) || isReconnecting(own) || (!node && isSwarmReconnecting)) {
        this.#postpone(turn, { for: "successor's node" });
        obstacle ??= { for: "successor's node" };
        continue;
      }
      if (!node || !this.#lacksImage(node, task)) {
        ready.set(turn, node);
        continue;
      }
      const result = this.#inputs.resultOf(node.id, task);
      if (result && result.is !== "missing") {
        ready.set(turn, node);
        continue;
      }
      const reason: WaitReason = { for: "image", node: nodeNameOf(node) };
      if (!this.#failures.has(old.id)) obstacle ??= reason;
      if (result) this.#fail(turn, node, result.error);
      else this.#postpone(turn, reason, node);
    }
    for (const [turn, node] of ready) {
      if (obstacle) this.#postpone(turn, obstacle, node);
      else if (node && turn.task.nodeId === "") turn.task.preferredNodeId = node.id;
    }
  }

  #lacksImage(node: Node, task: Task): boolean {
    return canPrefetch(node) && !runsImageOf(task, node.id, this.#world.view);
  }

  /** `node` is to fetch the image meanwhile. */
  #postpone({ old, slot, task }: Turn, reason: WaitReason, node?: Node): void {
    const world = this.#world;
    const steps: SlotStep[] = [{ do: "wait", task: old, reason: this.#failures.get(old.id)?.reason ?? reason }];
    if (slot.update === "due") steps.push({ do: "await image", task: old });
    this.#steps.set(slot, [...steps, ...slotSteps(slot, undefined, world)]);
    if (node && this.#lacksImage(node, task)) this.#requests.push({ nodeId: node.id, task, isAwaited: true });
    world.wake(world.now + RECHECK_MS);
  }

  #fail(turn: Turn, node: Node, error: string): void {
    const [{ old, slot }, world] = [turn, this.#world];
    const reason: WaitReason = { for: "image", node: nodeNameOf(node), error };
    this.#failures.set(old.id, { reason, retryAt: world.now + RETRY_MS });
    this.#postpone(turn, reason);
    world.wake(world.now);
    if (slot.update !== "due" || this.#run?.wasRejected(slot)) return;
    const task = rejectedTask(slot, node, error, world);
    this.#steps.get(slot)?.push({ do: "add to history", task, before: old }, { do: "count rejection", task });
  }

  #prefetch(planned: Task, forecast: Forecast): void {
    const [node, task] = [this.#world.node(forecast.get(planned) ?? ""), byDigest(planned)];
    if (!node || !task || hasDiskPressure(node) || !this.#lacksImage(node, task)) return;
    this.#requests.push({ nodeId: node.id, task, isAwaited: false });
  }
}

/** What the steps of an admitted slot replace. */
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

/** The failure as Docker's clients know it. */
function rejectedTask(slot: OccupiedSlot, node: Node, err: string, world: OrchestratorInputs): Task {
  const timestamp = timestampFromMs(world.wall);
  return {
    ...asShutDown(nextTask(slot, undefined, TaskState.READY, world)),
    nodeId: node.id,
    dataLocation: slot.current.dataLocation,
    status: create(TaskStatusSchema, {
      state: TaskState.REJECTED,
      message: "preparing",
      err,
      timestamp,
      appliedAt: timestamp,
    }),
  };
}

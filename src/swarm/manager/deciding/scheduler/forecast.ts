/**
 * Predicts the nodes of replacement tasks that do not exist yet, so that those nodes can fetch the image first. It
 * places the tasks in the scheduler's own node state, and then undoes the changes.
 */
import { create } from "@bufbuild/protobuf";
import { NetworkAttachmentSchema, type Service, type Task } from "#proto/docker/swarmkit/objects_pb.js";
import type { Reader } from "../../../store/memory.ts";
import { attachmentConfigs, hasIngressPort } from "../allocator/plan.ts";
import { asShutDown } from "../records/slot.ts";
import { isDesiredRunning } from "../../common/tasks.ts";
import { FilterPipeline } from "./filters.ts";
import type { NodeInfo, NodeSet } from "./nodes.ts";
import { book, type Placed } from "./place.ts";
import type { PassRules } from "./rules.ts";

/** Subtracted from the task count of a previously chosen node, so that it wins ties. It exceeds any real count. */
const CHOSEN_BONUS = 1_000_000;

export interface PlannedReplacement {
  readonly old: Task;
  /** The new task, which is not stored yet. */
  readonly task: Task;
  /** The tasks that are shut down when `task` is created. */
  readonly stopping: readonly Task[];
  /** The nodes that have reported that `task` could not start there, with their reasons. */
  readonly unfit?: ReadonlyMap<string, string> | undefined;
}

/** Why no node takes a task, in the scheduler's words. */
export type PlacementRefusal = Pick<Placed, "explanation" | "cause">;

/** The ID of each new task's node. A task that no node would take is absent. */
export type Forecast = ReadonlyMap<Task, string>;

/**
 * The scheduler's last criterion, a node's total of tasks, keeps changing during a download. So a service keeps the
 * nodes of its previous forecast unless another criterion decides, and the forecasts of other services count its tasks
 * there.
 */
export class Forecaster {
  readonly #nodes: () => NodeSet;
  readonly #pending: () => readonly Task[];
  readonly #rulesOf: (view: Reader) => PassRules;
  /** Each service's last forecast. */
  readonly #expected = new Map<string, { readonly from: string; readonly to: string }[]>();
  /** By node ID, the net change in the number of tasks that all forecasts together predict. */
  readonly #growth = new Map<string, number>();

  constructor(nodes: () => NodeSet, pending: () => readonly Task[], rulesOf: (view: Reader) => PassRules) {
    this.#rulesOf = rulesOf;
    this.#pending = pending;
    this.#nodes = nodes;
  }

  /** The replacements of a round are placed together, once those of the earlier rounds have ended. */
  predict(service: Service, rounds: readonly (readonly PlannedReplacement[])[], view: Reader, now: number): Forecast {
    const chosen = new Set(this.#expected.get(service.id)?.map(({ to }) => to));
    this.forget(service.id);
    using trial = new Trial(service, this.#nodes(), this.#rulesOf(view), view, now);
    trial.finishHandovers(this.#pending());
    for (const [nodeId, growth] of this.#growth) trial.addToTotal(nodeId, growth);
    for (const nodeId of chosen) trial.addToTotal(nodeId, -CHOSEN_BONUS);
    for (const round of rounds) trial.replace(round);

    const expected = rounds.flat().flatMap(({ old, task }) => {
      const to = trial.placed.get(task);
      return to === undefined ? [] : { from: old.nodeId, to };
    });
    this.#expected.set(service.id, expected);
    for (const { from, to } of expected) this.#countMove(from, to);
    return trial.placed;
  }

  /** Tries each replacement by itself, and returns those that have no node even if the `leaving` tasks are gone. */
  refusals<Planned extends PlannedReplacement>(
    service: Service,
    replacements: readonly Planned[],
    leaving: readonly Task[],
    view: Reader,
    now: number,
  ): Map<Planned, PlacementRefusal> {
    using vacated = new Trial(service, this.#nodes(), this.#rulesOf(view), view, now);
    vacated.finishHandovers(this.#pending());
    for (const task of leaving) vacated.change(task, undefined);
    const refusals = new Map<Planned, PlacementRefusal>();
    for (const replacement of replacements) {
      using trial = new Trial(service, this.#nodes(), this.#rulesOf(view), view, now);
      trial.replace([replacement]);
      const refusal = trial.refused.get(replacement.task.id);
      if (refusal && !trial.placed.has(replacement.task)) refusals.set(replacement, refusal);
    }
    return refusals;
  }

  forget(serviceId: string): void {
    for (const { from, to } of this.#expected.get(serviceId) ?? []) this.#countMove(to, from);
    this.#expected.delete(serviceId);
  }

  /** A node that keeps failing to fetch the image is avoided, like one that keeps rejecting the task. */
  countFailure(task: Task, nodeId: string, now: number): void {
    this.#nodes().get(nodeId)?.failed(task, now);
  }

  #countMove(from: string, to: string): void {
    this.#growth.set(from, (this.#growth.get(from) ?? 0) - 1);
    this.#growth.set(to, (this.#growth.get(to) ?? 0) + 1);
    for (const nodeId of [from, to]) if (this.#growth.get(nodeId) === 0) this.#growth.delete(nodeId);
  }
}

/** A trial placement. Its changes to the scheduler's node state are undone when it is disposed. */
class Trial implements Disposable {
  readonly placed = new Map<Task, string>();
  /** The last refusal of each task, by its ID. */
  readonly refused = new Map<string, PlacementRefusal>();
  readonly #undo = new DisposableStack();
  readonly #nodes: NodeSet;
  readonly #rules: PassRules;
  readonly #networks: Task["networks"];
  readonly #now: number;

  constructor(service: Service, nodes: NodeSet, rules: PassRules, view: Reader, now: number) {
    this.#nodes = nodes;
    this.#rules = rules;
    this.#now = now;
    const ingress = hasIngressPort(service) ? view.all("network").filter(({ spec }) => spec?.ingress) : [];
    const attached = attachmentConfigs(service).flatMap(({ target }) => view.get("network", target) ?? []);
    this.#networks = [...ingress, ...attached].map((network) => create(NetworkAttachmentSchema, { network }));
  }

  addToTotal(nodeId: string, tasks: number): void {
    const info = this.#nodes.get(nodeId);
    if (!info) return;
    info.desired += tasks;
    this.#undo.defer(() => {
      info.desired -= tasks;
    });
  }

  /**
   * Books the capacity of tasks that are stopping, or have just stopped, for the pending replacements that wait for it.
   */
  finishHandovers(pending: readonly Task[]): void {
    const all = this.#nodes.all();
    for (const task of pending) {
      const info = this.#nodes.get(task.nodeId || task.preferredNodeId);
      if (!info || info.tasks.has(task.id)) continue;
      const predecessor = info.tasks
        .values()
        .find((other) => other.serviceId === task.serviceId && !isDesiredRunning(other));
      if (predecessor) this.change(predecessor, undefined);
      else if (!new FilterPipeline(task, all).check(info)) continue;
      book(task, info);
      this.#undo.defer(() => info.remove(task.id));
    }
  }

  replace(round: readonly PlannedReplacement[]): void {
    const stopping = round.flatMap((replacement) => replacement.stopping);
    for (const task of stopping) this.change(task, asShutDown(task));
    this.#placeRemaining(round);
    // The others may need the host ports or reservations of their predecessors.
    for (const task of stopping) this.change(task, undefined);
    this.#placeRemaining(round);
    for (const { old } of round) this.change(old, undefined);
  }

  change({ id, nodeId }: Task, changed: Task | undefined): void {
    const info = this.#nodes.get(nodeId);
    const before = info?.tasks.get(id);
    if (!info || !before) return;
    info.remove(id);
    if (changed) info.add(changed);
    this.#undo.defer(() => {
      info.remove(id);
      info.add(before);
    });
  }

  #placeRemaining(round: readonly PlannedReplacement[]): void {
    const remaining = round.filter(({ task }) => !this.placed.has(task));
    for (const [unfit, group] of Map.groupBy(remaining, (replacement) => replacement.unfit)) {
      const tasks = group.map(({ task }) => task);
      const candidates = this.#nodes.all().filter(({ node }) => !unfit?.has(node.id));
      this.#place(tasks, candidates);
    }
  }

  #place(tasks: readonly Task[], all: NodeInfo[]): void {
    const free = new Map<string, Task>();
    for (const task of tasks) {
      const own = this.#nodes.get(task.nodeId);
      if (task.nodeId === "") free.set(task.id, task);
      if (!own) continue;
      const pipeline = new FilterPipeline(this.#allocated(task), all);
      if (pipeline.check(own)) this.placed.set(task, task.nodeId);
      else this.refused.set(task.id, { explanation: pipeline.explain(), cause: pipeline.cause() });
    }
    const allocated = [...free.values()].map((task) => this.#allocated(task));
    for (const { placements, unplaced, ...refusal } of this.#rules.placeAll(allocated, all, this.#now)) {
      for (const { id } of unplaced) this.refused.set(id, refusal);
      for (const { task, nodeId } of placements) {
        this.placed.set(free.get(task.id) ?? task, nodeId);
        this.#undo.defer(() => this.#nodes.get(nodeId)?.remove(task.id));
      }
    }
  }

  /** Adds the networks and ports that the allocator would give the task, because the filters check them. */
  #allocated(task: Task): Task {
    const endpoint = task.endpoint && { ...task.endpoint, ports: task.endpoint.spec?.ports ?? [] };
    return { ...task, networks: this.#networks, endpoint };
  }

  [Symbol.dispose](): void {
    this.#undo.dispose();
  }
}

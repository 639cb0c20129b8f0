/** Tracks how one service's tasks are spread over the nodes while `rebalance.ts` tries out moves. */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import type { WeightedEdge } from "../../../../base/collections/graph.ts";
import { hasDiskPressure } from "../../../status/conditions.ts";
import type { RebalancePlan } from "../../../types.ts";
import { movesStartFirst } from "../records/slot.ts";
import { FilterPipeline } from "./filters.ts";
import type { NodeInfo, NodeSet } from "./nodes.ts";
import { book, spreadDescriptors, spreadValue } from "./place.ts";

/** Compares lexicographically; a missing value is 0. */
export function compareLoads(a: readonly number[], b: readonly number[] = []): number {
  for (const [at, value] of a.entries()) if (value !== (b[at] ?? 0)) return value - (b[at] ?? 0);
  return 0;
}

/** Of two plans with equally many moves, the one that interrupts fewer services is cheaper. */
const MOVE_COST = 1_000;
const INTERRUPTING_MOVE_COST = 1_001;

export interface NeutralMove extends WeightedEdge<NodeInfo> {
  readonly spread: Spread;
}

export class Spread {
  /** Whether moving a task leaves the service without a running one for a moment. */
  readonly interrupts: boolean;
  readonly service: Service;
  /** The movable tasks, grouped by their planned node. In each list, the tasks moved to that node come last. */
  readonly tasks: Map<NodeInfo | undefined, Task[]>;
  readonly #nodes: NodeInfo[];
  /** The service's tasks per node before any move. */
  readonly #original: Map<NodeInfo, number>;
  readonly #pipeline: FilterPipeline;
  /** Per spread preference: each node's branch, and the service's tasks in each branch. */
  readonly #levels: { branchOf: Map<NodeInfo, string>; counts: Map<string, number> }[];

  constructor(service: Service, sample: Task, tasks: readonly Task[], nodes: NodeSet) {
    this.service = service;
    this.interrupts = !movesStartFirst(service, sample) && tasks.length === 1;
    this.tasks = Map.groupBy(tasks, ({ nodeId }) => nodes.get(nodeId));
    this.#nodes = nodes.all();
    this.#original = new Map(this.#nodes.map((info) => [info, this.#ofService(info)]));
    // The service's constraints may be newer than the task's.
    this.#pipeline = new FilterPipeline({ ...sample, spec: service.spec?.task }, this.#nodes);
    const descriptors = spreadDescriptors(service.spec?.task);
    this.#levels = descriptors.map((_, level) => {
      const path = (info: NodeInfo) =>
        JSON.stringify(descriptors.slice(0, level + 1).map((descriptor) => spreadValue(info, descriptor)));
      return { branchOf: new Map(this.#nodes.map((info) => [info, path(info)])), counts: new Map() };
    });
    for (const info of this.#nodes) this.#count(info, this.#ofService(info));
  }

  /** The node's task counts, in the order in which the scheduler compares them. Lower is preferred. */
  load(info: NodeInfo): number[] {
    const branches = this.#levels.map(({ branchOf, counts }) => counts.get(branchOf.get(info) ?? "") ?? 0);
    return [...branches, this.#ofService(info), info.desired];
  }

  /**
   * Moves one task off `from` if that spreads this service more evenly. With `forTotals`, it also makes a move that only
   * evens out the nodes' total task counts.
   */
  moveFrom(from: NodeInfo, forTotals: boolean): boolean {
    if (!this.tasks.get(from)?.length) return false;
    const leaving = this.load(from);
    let best: { to: NodeInfo; gain: number[] } | undefined;
    for (const to of this.#nodes) {
      if (to === from) continue;
      const gain = this.load(to).map((there, level) => {
        const branchOf = this.#levels[level]?.branchOf;
        return branchOf && branchOf.get(from) === branchOf.get(to) ? 0 : (leaving[level] ?? 0) - 1 - there;
      });
      if (compareLoads(gain, best?.gain) > 0 && this.#accepts(to)) best = { to, gain };
    }
    if (!best || (!forTotals && compareLoads(best.gain.slice(0, -1)) === 0)) return false;
    this.move(from, best.to);
    return true;
  }

  /** The moves that would leave the service as evenly spread as it is. Their cost is the change in net moves. */
  *neutralMoves(): Iterable<NeutralMove> {
    const weight = this.interrupts ? INTERRUPTING_MOVE_COST : MOVE_COST;
    const surplus = (info: NodeInfo) => this.#ofService(info) - (this.#original.get(info) ?? 0);
    const leafOf = (info: NodeInfo) => this.#levels.at(-1)?.branchOf.get(info);
    const targets = this.#nodes.filter((info) => this.#accepts(info));
    for (const [from, { length }] of this.tasks) {
      if (!from || length === 0) continue;
      for (const to of targets) {
        if (this.#ofService(from) !== this.#ofService(to) + 1 || leafOf(from) !== leafOf(to)) continue;
        yield { from, to, spread: this, cost: weight * (Number(surplus(to) >= 0) - Number(surplus(from) > 0)) };
      }
    }
  }

  move(from: NodeInfo, to: NodeInfo): void {
    const task = this.tasks.get(from)?.pop();
    if (!task) return;
    from.remove(task.id);
    book(task, to);
    this.#count(from, -1);
    this.#count(to, 1);
    this.tasks.set(to, [...(this.tasks.get(to) ?? []), task]);
  }

  /** The net moves: the tasks are alike, so a node that would give one and take one does neither. */
  moves(): RebalancePlan["moves"] {
    const moved = [...this.tasks].flatMap(([info, there]) =>
      there.flatMap((task) => (info && info.node.id !== task.nodeId ? { task, to: info.node.id } : [])),
    );
    const arrivals = Map.groupBy(moved, ({ to }) => to);
    const leaving = moved.filter(({ task }) => !arrivals.get(task.nodeId)?.pop());
    const targets = [...arrivals.values()].flat();
    return leaving.map(({ task }, at) => ({ task, to: targets[at]?.to ?? "", interrupts: this.interrupts }));
  }

  #accepts(info: NodeInfo): boolean {
    return !hasDiskPressure(info.node) && this.#pipeline.check(info);
  }

  #ofService(info: NodeInfo): number {
    return info.byService.get(this.service.id) ?? 0;
  }

  #count(info: NodeInfo, by: number): void {
    for (const { branchOf, counts } of this.#levels) {
      const branch = branchOf.get(info) ?? "";
      counts.set(branch, (counts.get(branch) ?? 0) + by);
    }
  }
}

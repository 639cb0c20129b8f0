/**
 * Chooses nodes for tasks of the same service and version. Each choice is reserved on the node immediately, so that the
 * next one sees it; there are no other side effects.
 *
 * The node with the fewest tasks of the service wins, then the one with the fewest tasks overall. Nodes where the
 * service keeps failing come last. With spread preferences the nodes form a tree (zone, then rack, …), and each level
 * takes the branch with the fewest tasks of the service. As on Docker, failures do not count in the choice of a branch.
 */
import { create } from "@bufbuild/protobuf";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { type GenericResource, TaskState, TaskStatusSchema } from "#proto/docker/swarmkit/types_pb.js";
import { FilterPipeline } from "./filters.ts";
import type { NodeInfo } from "./nodes.ts";

export interface Placement {
  readonly task: Task;
  readonly nodeId: string;
  /** The generic resources assigned to the task. */
  readonly generic: readonly GenericResource[];
}

/** Reserves a task's resources on a node that has enough of them. */
export function book(task: Task, info: NodeInfo): Placement {
  const generic = info.claim(task) ?? [];
  const nodeId = info.node.id;
  const status = { ...(task.status ?? create(TaskStatusSchema)), state: TaskState.ASSIGNED };
  info.add({ ...task, nodeId, status, assignedGenericResources: [...generic] });
  return { task, nodeId, generic };
}

export interface Placed {
  readonly placements: Placement[];
  readonly unplaced: Task[];
  /** Why the unplaced tasks could not be scheduled. */
  readonly explanation: string;
  /** The explanation without the missing resource amounts, which change often. */
  readonly cause?: string;
}

export const spreadDescriptors = (spec: Task["spec"]): string[] =>
  (spec?.placement?.preferences ?? []).flatMap(({ preference }) =>
    preference.case === "spread" ? [preference.value.spreadDescriptor] : [],
  );

/** Value of a spread descriptor on a node: `node.labels.x` or `engine.labels.x`; "" when it has none. */
export function spreadValue({ node }: NodeInfo, descriptor: string): string {
  const lower = descriptor.toLowerCase();
  if (lower.startsWith("node.labels.")) return node.spec?.annotations?.labels[descriptor.slice(12)] ?? "";
  if (lower.startsWith("engine.labels.")) return node.description?.engine?.labels[descriptor.slice(14)] ?? "";
  return "";
}

type Key = readonly [penalised: number, ofService: number, tasks: number];

function compare(a: Key, b: Key): number {
  return a[0] - b[0] || a[1] - b[1] || a[2] - b[2];
}

/** A leaf is a heap of nodes, best first; a branch goes to the child with the fewest tasks of the service. */
type Tree =
  { readonly kind: "leaf"; heap: NodeInfo[] } | { readonly kind: "branch"; children: { tree: Tree; tasks: number }[] };

class Placer {
  readonly #task: Task;
  readonly #now: number;

  constructor(task: Task, now: number) {
    this.#task = task;
    this.#now = now;
  }

  build(nodes: NodeInfo[], descriptors: readonly string[], all: NodeInfo[]): Tree {
    const [first, ...rest] = descriptors;
    if (first === undefined) {
      const heap: NodeInfo[] = [];
      for (const node of nodes) this.#push(heap, node);
      return { kind: "leaf", heap };
    }
    const groups = Map.groupBy(nodes, (node) => spreadValue(node, first));
    const children = [...groups].map(([value, group]) => {
      // Tasks on ineligible nodes count towards the branch too.
      const branchNodes = all.filter((node) => spreadValue(node, first) === value);
      const tasks = branchNodes.reduce((sum, node) => sum + this.#ofService(node), 0);
      return { tree: this.build(group, rest, branchNodes), tasks };
    });
    return { kind: "branch", children };
  }

  /** Removes the best node from the tree. `give` counts the new task, and reinserts the node if it can take more. */
  take(tree: Tree): { node: NodeInfo; give: (hasCapacity: boolean) => void } | undefined {
    if (tree.kind === "leaf") {
      const node = this.#pop(tree.heap);
      return node && { node, give: (hasCapacity) => hasCapacity && this.#push(tree.heap, node) };
    }
    for (const child of [...tree.children].sort((a, b) => a.tasks - b.tasks)) {
      const taken = this.take(child.tree);
      if (!taken) continue;
      return {
        node: taken.node,
        give: (hasCapacity) => {
          child.tasks++;
          taken.give(hasCapacity);
        },
      };
    }
    return undefined;
  }

  #ofService(node: NodeInfo): number {
    return node.byService.get(this.#task.serviceId) ?? 0;
  }

  #key(node: NodeInfo): Key {
    return [node.isPenalised(this.#task, this.#now) ? 1 : 0, this.#ofService(node), node.desired];
  }

  #push(heap: NodeInfo[], node: NodeInfo): void {
    heap.push(node);
    for (let at = heap.length - 1; at > 0;) {
      const parent = (at - 1) >> 1;
      if (!this.#swapIfLess(heap, at, parent)) break;
      at = parent;
    }
  }

  #pop(heap: NodeInfo[]): NodeInfo | undefined {
    const top = heap[0];
    const last = heap.pop();
    if (!top || !last || heap.length === 0) return top;
    heap[0] = last;
    for (let at = 0; ;) {
      const left = 2 * at + 1;
      const right = left + 1;
      let best = at;
      if (this.#less(heap, left, best)) best = left;
      if (this.#less(heap, right, best)) best = right;
      if (best === at) return top;
      this.#swapIfLess(heap, best, at);
      at = best;
    }
  }

  #less(heap: NodeInfo[], a: number, b: number): boolean {
    const left = heap[a];
    const right = heap[b];
    return left !== undefined && right !== undefined && compare(this.#key(left), this.#key(right)) < 0;
  }

  #swapIfLess(heap: NodeInfo[], a: number, b: number): boolean {
    const left = heap[a];
    const right = heap[b];
    if (!left || !right || compare(this.#key(left), this.#key(right)) >= 0) return false;
    heap[a] = right;
    heap[b] = left;
    return true;
  }
}

/** Schedules tasks of one service version. `all` is every node of the swarm, and `allowed` the candidates. */
export function placeTasks(tasks: readonly Task[], all: NodeInfo[], now: number, allowed = all): Placed {
  const [sample] = tasks;
  if (!sample) return { placements: [], unplaced: [], explanation: "" };
  const pipeline = new FilterPipeline(sample, all);
  const candidates = allowed.filter((node) => pipeline.check(node));
  const placer = new Placer(sample, now);
  const tree = placer.build(candidates, spreadDescriptors(sample.spec), all);
  const placements: Placement[] = [];
  const unplaced: Task[] = [];
  for (const task of tasks) {
    const taken = placer.take(tree);
    if (!taken) {
      unplaced.push(task);
      continue;
    }
    const { node, give } = taken;
    placements.push(book(task, node));
    // A node that is full now leaves the tree, and is counted in the explanation.
    give(pipeline.check(node));
  }
  if (unplaced.length === 0) return { placements, unplaced, explanation: "" };
  return { placements, unplaced, explanation: pipeline.explain(), cause: pipeline.cause() };
}

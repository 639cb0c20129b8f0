/**
 * Asks the nodes which volumes they already have before a slot gets its first pin, and caches the results. Tasks that
 * arrive together share one search.
 */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { shown } from "../../../../../base/text.ts";
import type { Clock } from "../../../../../base/time/clock.ts";
import { nodeNameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import {
  isSearchable,
  type NodeCallers,
  searchedVolumes,
  searchVolumes,
  type VolumeSearchResult,
} from "../../../../volumes/volume-search.ts";
import { bindingOf } from "./binding.ts";
import { chooseFirstPin } from "./first-pin.ts";

/** How long a result stays valid. While a task waits for the operator's choice, its search repeats at this interval. */
export const SEARCH_LIFETIME_MS = 15_000;

interface Search {
  result?: VolumeSearchResult;
  /** Undefined while the nodes are being asked. */
  endedAt?: number | undefined;
  /** The names that were asked for. They change if a service joins the task's group. */
  volumes: string;
  /** Set once the search has been extended. */
  wait?: string | undefined;
}

/** Whether a slot would start with an empty volume, although a node that is up, and perhaps only busy, may have its data. */
function mayMissData(tasks: readonly Task[], result: VolumeSearchResult, view: Reader): boolean {
  if (!result.unanswered.some(({ id }) => isSearchable(view.get("node", id)))) return false;
  return tasks.some((task) => {
    const service = view.get("service", task.serviceId);
    const stored = view.get("task", task.id);
    if (!service || !stored) return false;
    const choice = chooseFirstPin(bindingOf(stored, service, view), service, result, view);
    return !choice.copy && !choice.wait;
  });
}

export class VolumeSearches {
  readonly #callers: NodeCallers;
  readonly #clock: Clock;
  readonly #onResult: (taskId: string) => void;
  readonly #byTask = new Map<string, Search>();
  #wanted: Task[] = [];
  #latest: Promise<unknown> = Promise.resolve();

  constructor(callers: NodeCallers, clock: Clock, onResult: (taskId: string) => void) {
    this.#callers = callers;
    this.#clock = clock;
    this.#onResult = onResult;
  }

  /** Returns a recent result. Without one, the next `start` searches for the task's volumes. */
  resultFor(task: Task): VolumeSearchResult | undefined {
    const search = this.#byTask.get(task.id);
    if (search && search.endedAt === undefined) return undefined;
    const volumes = JSON.stringify(searchedVolumes(task).map(({ source }) => source));
    const isRecent = this.#clock.steady() - (search?.endedAt ?? -Infinity) < SEARCH_LIFETIME_MS;
    if (isRecent && search?.volumes === volumes) return search.result;
    this.#byTask.set(task.id, { ...search, volumes, endedAt: undefined, wait: undefined });
    this.#wanted.push(task);
    return undefined;
  }

  /** Why the task has no result yet, if that takes longer than usual. */
  waitOf(task: Task): string | undefined {
    return this.#byTask.get(task.id)?.wait;
  }

  /** Results keep their order, so an extended search also delays the later ones. */
  #showWait({ unanswered }: VolumeSearchResult): void {
    const nodes = shown(unanswered.filter(isSearchable).map(nodeNameOf));
    for (const [id, search] of this.#byTask) {
      if (search.endedAt !== undefined || search.wait) continue;
      search.wait = `waiting for ${nodes} to answer the search for existing volumes`;
      this.#onResult(id);
    }
  }

  forget(taskId: string): void {
    this.#byTask.delete(taskId);
  }

  async start(view: () => Reader): Promise<void> {
    const tasks = this.#wanted;
    if (tasks.length === 0) return;
    this.#wanted = [];
    const asking = searchVolumes(tasks, view().all("node"), this.#callers, this.#clock, (result) => {
      if (!mayMissData(tasks, result, view())) return false;
      this.#showWait(result);
      return true;
    });
    // Results keep their order, because the first service to be placed decides for those that share its volume.
    const inOrder = this.#latest.then(() => asking);
    this.#latest = inOrder;
    const { answers, unanswered } = await inOrder;
    const silent = new Set(unanswered.map(({ id }) => id));
    for (const { id } of tasks) {
      const search = this.#byTask.get(id);
      if (!search) continue;
      // Keep the earlier results of nodes that did not respond. Otherwise a reboot would hide one of two copies, and
      // the scheduler would take the other without waiting for the operator.
      const earlier = search.result?.answers.filter(({ node }) => silent.has(node.id)) ?? [];
      search.result = { answers: [...answers, ...earlier], unanswered };
      search.endedAt = this.#clock.steady();
      this.#onResult(id);
    }
  }
}

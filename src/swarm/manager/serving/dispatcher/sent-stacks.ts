/**
 * Tracks the names that one node has of its tasks' stacks. No other stack may answer for them. Gossip cannot carry them,
 * because a service that is down has no records. A node gets each stack once, and then its changes. This module is pure.
 */
import { isDeepStrictEqual } from "node:util";
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { memoize } from "../../../../base/collections/memo.ts";
import { isProxyNetwork } from "../../../../base/net/https-labels.ts";
import {
  reservedNames,
  type StackChange,
  type StackEntry,
  type StackMember,
} from "../../../../base/net/stack-names.ts";
import { STACK_LABEL, serviceWorkload } from "../../../../base/policy/identity.ts";
import { nameOf } from "../../../status/names.ts";
import type { Reader } from "../../../store/memory.ts";

const stackOfTask = ({ serviceAnnotations }: Task): string => serviceWorkload("", serviceAnnotations?.labels).stack;

const listingOf = memoize((service: Service): { stack: string; entry: StackEntry } => {
  const { id, spec } = service;
  const labels = spec?.annotations?.labels ?? {};
  const attachments = spec?.task?.networks.length ? spec.task.networks : (spec?.networks ?? []);
  // A one-off uses the names of its stack, but adds none.
  const networks = STACK_LABEL in labels ? attachments.map(({ target, aliases }) => ({ id: target, aliases })) : [];
  return { stack: serviceWorkload("", labels).stack, entry: { id, name: nameOf(service), networks, isRemoved: false } };
});

export type ServiceOfStack = readonly [stack: string, serviceId: string];

/** Takes the versions of a service before and after a change, and returns the entries that differ. */
export function changedStackEntries(before: Service | undefined, after: Service | undefined): ServiceOfStack[] {
  const versions = [before, after].map((service) => service && listingOf(service));
  if (isDeepStrictEqual(versions[0], versions[1])) return [];
  return versions.flatMap((version) => (version?.stack ? [[version.stack, version.entry.id] as const] : []));
}

interface SentStack {
  readonly entries: Map<string, StackEntry>;
  /** The node's live tasks and the removed services, each oldest first, with their turn in the order of events. */
  readonly tasks: Map<string, number>;
  readonly removed: Map<string, number>;
}

export class SentStacks {
  readonly #stacks = new Map<string, SentStack>();
  readonly #stackOfTask = new Map<string, string>();
  /** The stacks that have lost a task since the last `take`. */
  readonly #shrunk = new Set<string>();
  #changes: StackChange[] = [];
  #turn = 0;

  /** Records a live task of the node. */
  use(store: Reader, task: Task): void {
    const name = stackOfTask(task);
    if (this.#stackOfTask.get(task.id) === name) return;
    this.release(task.id);
    if (name === "") return;
    const stack = this.#stacks.get(name) ?? this.#open(store, name);
    this.#stackOfTask.set(task.id, name);
    stack.tasks.set(task.id, this.#turn++);
  }

  release(taskId: string): void {
    const name = this.#stackOfTask.get(taskId);
    if (name === undefined) return;
    this.#stackOfTask.delete(taskId);
    this.#stacks.get(name)?.tasks.delete(taskId);
    this.#shrunk.add(name);
  }

  /** Reads a service again that may have changed. */
  follow(store: Reader, [name, id]: ServiceOfStack): void {
    const stack = this.#stacks.get(name);
    if (!stack) return;
    const service = store.get("service", id);
    const listing = service && listingOf(service);
    const sent = stack.entries.get(id);
    if (listing?.stack === name) {
      stack.removed.delete(id);
      if (!isDeepStrictEqual(sent, listing.entry)) this.#set(name, stack, id, listing.entry);
    } else if (sent && !sent.isRemoved) {
      stack.removed.set(id, this.#turn++);
      this.#set(name, stack, id, { ...sent, isRemoved: true });
    }
  }

  /** Returns the changes since the last call. A removed service is listed for as long as a task that knew it. */
  take(): StackChange[] {
    for (const name of this.#shrunk) {
      const stack = this.#stacks.get(name);
      if (!stack) continue;
      const [oldest] = stack.tasks.values();
      if (oldest === undefined) {
        this.#stacks.delete(name);
        for (const id of stack.entries.keys()) this.#set(name, stack, id, undefined);
        continue;
      }
      for (const [id, turn] of stack.removed) {
        if (turn > oldest) break;
        stack.removed.delete(id);
        this.#set(name, stack, id, undefined);
      }
    }
    this.#shrunk.clear();
    return this.#changes.splice(0);
  }

  tasksOf(stack: string): Iterable<string> {
    return this.#stacks.get(stack)?.tasks.keys() ?? [];
  }

  /** The list for one task. */
  membersFor(task: Task): StackMember[] {
    const entries = this.#stacks.get(this.#stackOfTask.get(task.id) ?? "")?.entries.values() ?? [];
    // The HTTPS proxy's network has no DNS names.
    const networkIds = task.networks.flatMap(({ network }) =>
      network && !isProxyNetwork(network.spec?.annotations?.labels) ? network.id : [],
    );
    return reservedNames([...entries], task.serviceId, networkIds);
  }

  #open(store: Reader, name: string): SentStack {
    const stack: SentStack = { entries: new Map(), tasks: new Map(), removed: new Map() };
    this.#stacks.set(name, stack);
    for (const listing of store.all("service").map(listingOf))
      if (listing.stack === name) this.#set(name, stack, listing.entry.id, listing.entry);
    return stack;
  }

  #set(name: string, { entries }: SentStack, id: string, entry: StackEntry | undefined): void {
    if (entry) entries.set(id, entry);
    else entries.delete(id);
    this.#changes.push({ stack: name, id, entry });
  }
}

/** Gives each PENDING task a node, or says in its status why none will do. */
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import type { Clock } from "../../../base/clock.ts";
import { pushAll } from "../../../base/list.ts";
import type { Logger } from "../../../base/log.ts";
import type { StoreChange, ObjectStore } from "../../store/store.ts";
import { ReconcileLoop } from "../loop.ts";
import { FilterPipeline } from "./filters.ts";
import { NodeSet } from "./nodes.ts";
import { book, type Placement, place } from "./place.ts";

/** Short: what arrives together is placed together, and a service starts at once. */
const DEBOUNCE_MS = 1;

const isWaiting = (task: Task) => task.status?.state === TaskState.PENDING && task.desiredState <= TaskState.COMPLETE;

export class Scheduler {
  readonly #store: ObjectStore;
  readonly #clock: Clock;
  readonly #log: Logger;
  readonly #loop: ReconcileLoop;
  readonly #stopWatching: () => void;
  readonly #waiting = new Set<string>();
  readonly #untried = new Set<string>();
  /** A node or what runs on one has changed since all that wait were tried. */
  #hasRoom = true;
  #nodes: NodeSet;

  constructor(store: ObjectStore, clock: Clock, log: Logger) {
    this.#store = store;
    this.#clock = clock;
    this.#log = log;
    this.#nodes = NodeSet.of(store.view);
    this.#loop = new ReconcileLoop({
      name: "scheduler",
      clock,
      log,
      debounceMs: DEBOUNCE_MS,
      work: () =>
        this.#tick().catch((error) => {
          this.#countAgain();
          throw error;
        }),
    });
    for (const task of store.view.all("task")) if (isWaiting(task)) this.#waiting.add(task.id);
    this.#stopWatching = store.onCommit((changes) => this.#onCommit(changes));
    this.#loop.mark();
  }

  close(): void {
    this.#stopWatching();
    this.#loop.close();
  }

  #onCommit(changes: StoreChange[]): void {
    for (const change of changes) {
      if (this.#nodes.apply(change, this.#store.view, this.#clock.steady())) this.#hasRoom = true;
      if (change.kind !== "task") continue;
      const { id } = change.object;
      if (change.action === "remove" || !isWaiting(change.object)) this.#waiting.delete(id);
      else if (!this.#waiting.has(id)) {
        this.#waiting.add(id);
        this.#untried.add(id);
      }
    }
    if (this.#untried.size > 0 || (this.#hasRoom && this.#waiting.size > 0)) this.#loop.mark();
  }

  /** Those that found no node wait until something has changed that could give them one. */
  #due(): Task[] {
    const ids = [...(this.#hasRoom ? this.#waiting : this.#untried)];
    this.#hasRoom = false;
    this.#untried.clear();
    return ids.flatMap((id) => this.#store.view.get("task", id) ?? []).filter(isWaiting);
  }

  /** After bookings that came to nothing. */
  #countAgain(): void {
    this.#nodes = NodeSet.of(this.#store.view);
    this.#hasRoom = true;
  }

  async #tick(): Promise<void> {
    const now = this.#clock.steady();
    const tasks = this.#due();
    const placements: (Placement & { message: string })[] = [];
    const reasons = new Map<string, string>();
    const refuse = (task: Task, reason: string) => task.status?.err === reason || reasons.set(task.id, reason);
    const [preassigned, free] = split(tasks, (task) => task.nodeId !== "");
    const all = this.#nodes.all();
    for (const task of preassigned) {
      const info = this.#nodes.get(task.nodeId);
      const pipeline = new FilterPipeline(task, all);
      if (info && pipeline.check(info)) {
        const message = "scheduler confirmed task can run on preassigned node";
        placements.push({ ...book(task, info), message });
      } else refuse(task, pipeline.explain());
    }
    const groups = Map.groupBy(free, (task) =>
      task.serviceId ? `${task.serviceId}@${task.specVersion?.index ?? 0n}` : task.id,
    );
    const message = "scheduler assigned task to node";
    for (const group of groups.values()) {
      const placed = place(group, all, now);
      pushAll(
        placements,
        placed.placements.map((placement) => ({ ...placement, message })),
      );
      for (const task of placed.unplaced) refuse(task, placed.explanation);
    }
    await this.#write(placements, reasons);
  }

  async #write(placements: (Placement & { message: string })[], reasons: Map<string, string>): Promise<void> {
    const timestamp = timestampFromMs(this.#clock.now());
    let lost = false;
    await Promise.all([
      this.#store.batch(placements, (tx, { task: { id }, nodeId, generic, message }) => {
        const task = tx.get("task", id);
        if (!task?.status || !isWaiting(task) || !tx.get("node", nodeId)) {
          lost = true;
          return;
        }
        const status = { ...task.status, state: TaskState.ASSIGNED, message, err: "", timestamp };
        tx.update("task", { ...task, nodeId, status, assignedGenericResources: [...generic] });
      }),
      this.#store.batch([...reasons], (tx, [id, err]) => {
        const task = tx.get("task", id);
        if (!task?.status || !isWaiting(task) || task.status.err === err) return;
        tx.update("task", { ...task, status: { ...task.status, err, timestamp } });
      }),
    ]);
    if (placements.length > 0)
      this.#log.debug("placed tasks", { placed: placements.length, waiting: this.#waiting.size });
    if (lost) {
      this.#countAgain();
      if (this.#waiting.size > 0) this.#loop.mark();
    }
  }
}

function split<T>(items: T[], test: (item: T) => boolean): [T[], T[]] {
  const yes: T[] = [];
  const no: T[] = [];
  for (const item of items) (test(item) ? yes : no).push(item);
  return [yes, no];
}

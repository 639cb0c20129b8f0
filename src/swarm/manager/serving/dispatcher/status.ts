/** Status reports of nodes and tasks, written to the store in batches. */
import { create, equals } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import type { Node, Task } from "#proto/docker/swarmkit/objects_pb.js";
import {
  type NodeDescription,
  NodeDescriptionSchema,
  NodeStatus_State,
  NodeStatusSchema,
  TaskState,
  type TaskStatus,
  TaskStatusSchema,
} from "#proto/docker/swarmkit/types_pb.js";
import { orAbort } from "../../../../base/async.ts";
import { pushAll } from "../../../../base/collections/list.ts";
import type { Logger } from "../../../../base/log.ts";
import { type Clock, sleep } from "../../../../base/time/clock.ts";
import type { ObjectStore } from "../../../store/store.ts";
import type { Transaction } from "../../../store/transaction.ts";
import { recordTaskStatus } from "../../deciding/volumes/index.ts";
import { ReconcileLoop } from "../../common/loop.ts";
import { withWireguardTimes } from "../../deciding/overlay/wireguard.ts";

/** Reports are debounced for this long, so that many share a commit. */
const HOLD_MS = 1;
/** How long a node may take to send its next reports, after the response to its previous ones. */
const NEXT_REPORT_MS = 100;

interface NodeReport {
  state: NodeStatus_State;
  message: string;
  returnWindowMs?: number;
  addr?: string | undefined;
  description?: NodeDescription | undefined;
  hasLeft?: boolean;
  removalKey?: Uint8Array;
}

interface Waiting<T> {
  report: T;
  readonly done: (() => void)[];
}

/** Buffers the newest report for each id until it is written. */
class Reports<T> {
  readonly #write: (reports: [string, T][]) => Promise<void>;
  readonly #loop: ReconcileLoop;
  #waiting = new Map<string, Waiting<T>>();

  constructor(name: string, clock: Clock, log: Logger, write: (reports: [string, T][]) => Promise<void>) {
    this.#write = write;
    this.#loop = new ReconcileLoop({ name, clock, log, debounceMs: HOLD_MS, work: () => this.#flush() });
  }

  close(): void {
    this.#loop.close();
  }

  /** Resolves when the report has been written or discarded as stale. */
  add(id: string, report: T): Promise<void> {
    return new Promise((resolve) => {
      this.#hold(id, { report, done: [resolve] }, true);
      this.#loop.mark();
    });
  }

  #hold(id: string, { report, done }: Waiting<T>, newer: boolean): void {
    const entry = this.#waiting.get(id);
    if (!entry) this.#waiting.set(id, { report, done });
    else {
      if (newer) entry.report = report;
      pushAll(entry.done, done);
    }
  }

  async #flush(): Promise<void> {
    const taken = [...this.#waiting];
    this.#waiting = new Map();
    try {
      await this.#write(taken.map(([id, { report }]) => [id, report]));
    } catch (error) {
      for (const [id, entry] of taken) this.#hold(id, entry, false);
      throw error;
    }
    for (const [, { done }] of taken) for (const resolve of done) resolve();
  }
}

export class StatusWriter {
  readonly #nodes: Reports<NodeReport>;
  readonly #tasks: Reports<TaskStatus>;
  readonly #clock: Clock;
  readonly #closed = new AbortController();
  #lastTaskReport = Promise.resolve();

  constructor(store: ObjectStore, managerId: string, clock: Clock, log: Logger) {
    this.#clock = clock;
    // Node reports have their own queue: agents time out within seconds, and must not wait behind thousands of task
    // reports.
    this.#nodes = new Reports("node status update", clock, log, (reports) => {
      const write = (tx: Transaction, [id, report]: [string, NodeReport]) => {
        const node = tx.get("node", id);
        const reported = node && withReport(node, report);
        if (!reported) return;
        const updated = withWireguardTimes(node, reported, clock.now());
        const hasConnected = report.state === NodeStatus_State.READY && node.status?.state !== report.state;
        tx.update("node", hasConnected ? { ...updated, connectedAt: timestampFromMs(clock.now()) } : updated);
      };
      return store.batch(reports, write, true);
    });
    this.#tasks = new Reports("task status update", clock, log, (reports) =>
      store.batch(reports, (tx, [id, report]) => {
        const task = tx.get("task", id);
        if (!task || report.state < (task.status?.state ?? TaskState.NEW) || isKnown(task, report)) return;
        // The age of a running task counts from `appliedAt`, which a report of its ports or mounts must not reset.
        const { closedPorts, mounts } = report;
        const status =
          task.status && isKnown(task, { ...report, closedPorts: task.status.closedPorts, mounts: task.status.mounts })
            ? { ...task.status, closedPorts, mounts }
            : { ...report, appliedBy: managerId, appliedAt: timestampFromMs(clock.now()) };
        tx.update("task", { ...task, status });
        recordTaskStatus(tx, task, { ...task, status }, clock.now());
      }),
    );
  }

  close(): void {
    this.#nodes.close();
    this.#tasks.close();
    this.#closed.abort();
  }

  /** Resolves when the node's status is in the store. */
  node(nodeId: string, report: NodeReport): Promise<void> {
    return this.#nodes.add(nodeId, report);
  }

  /** Resolves when the task's status has been written or discarded as stale. */
  task(taskId: string, status: TaskStatus): Promise<void> {
    this.#lastTaskReport = this.#tasks.add(taskId, status);
    return this.#lastTaskReport;
  }

  /**
   * Resolves when the task statuses that connected nodes have by now are in the store, and rejects on `close`. A node
   * makes one call at a time, so that takes two rounds.
   */
  async caughtUp(): Promise<void> {
    const { signal } = this.#closed;
    await orAbort(this.#lastTaskReport, signal);
    await sleep(this.#clock, NEXT_REPORT_MS, signal);
    await orAbort(this.#lastTaskReport, signal);
  }
}

/** Whether the store already has this status. Nodes resend all statuses to each new leader. */
export function isKnown({ status }: Task, report: TaskStatus): boolean {
  if (!status?.appliedAt || status.state !== report.state) return false;
  const applied = { ...report, appliedBy: status.appliedBy, appliedAt: status.appliedAt };
  return equals(TaskStatusSchema, applied, status);
}

/** Returns undefined if nothing changes, so that a node that retries its session does not add load to a slow store. */
function withReport(
  node: Node,
  { state, message, returnWindowMs = 0, addr, description, hasLeft = false, removalKey = node.removalKey }: NodeReport,
): Node | undefined {
  const status = create(NodeStatusSchema, { state, message, addr: addr ?? node.status?.addr ?? "" });
  // Reuse an equal description, because other components compare it by reference.
  const isSame = description && node.description && equals(NodeDescriptionSchema, description, node.description);
  const isSameStatus = node.status && equals(NodeStatusSchema, status, node.status) && hasLeft === node.hasLeft;
  const isSameKey = Buffer.compare(removalKey, node.removalKey) === 0;
  if ((isSame || !description) && isSameStatus && isSameKey) return undefined;
  return {
    ...node,
    status,
    returnWindowMs,
    hasLeft,
    removalKey,
    description: isSame ? node.description : (description ?? node.description),
  };
}

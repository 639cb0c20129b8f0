/**
 * Tracks which load balancer addresses a node has received in its session. Docker's nodes create a network when its
 * first task arrives, and fail that task with "failed to find a load balancer IP" if they do not know their own address
 * on it yet. The address arrives on the session stream and the task on the assignment stream, with no ordering between
 * them, especially through a forwarding manager. SwarmKit relies on a 100 ms delay; here a task for such a node is held
 * until 500 ms after its networks' addresses were sent.
 */
import type { Node, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { isNodeLocal } from "../../deciding/allocator/drivers.ts";

/**
 * The delay between sending an address and the task that needs it. On a busy node both wait in the agent's queues, and
 * 100 ms proved too short. Only the first task on a network is delayed.
 */
const MARGIN_MS = 500;
/**
 * The network may have no address left for a load balancer. After this timeout the task is sent, and the node reports
 * the error.
 */
const MAX_WAIT_MS = 2_000;
/** A task that began to wait this long ago has been sent or removed. */
const FORGET_MS = 60_000;

export class SentLbAttachments {
  /** When each network's address was sent. */
  readonly #sentAt = new Map<string, number>();
  /** When each task started waiting. */
  readonly #waiting = new Map<string, number>();

  /** Records that the session is sending this node object at `now` (ms). */
  record(node: Node | undefined, now: number): void {
    const networks = new Set(node?.attachments.flatMap(({ network }) => network?.id ?? []));
    for (const id of this.#sentAt.keys()) if (!networks.has(id)) this.#sentAt.delete(id);
    for (const id of networks) if (!this.#sentAt.has(id)) this.#sentAt.set(id, now);
  }

  /** Milliseconds until the task can be sent to the node. Call it again after each session message. */
  waitFor(task: Task, now: number): number {
    const since = this.#waiting.get(task.id) ?? now;
    for (const [id, began] of this.#waiting) {
      if (now - began < FORGET_MS) break;
      this.#waiting.delete(id);
    }
    const waits = task.networks.map(({ network }) => {
      if (!network || isNodeLocal(network.spec)) return 0;
      return (this.#sentAt.get(network.id) ?? Number.POSITIVE_INFINITY) + MARGIN_MS - now;
    });
    const wait = Math.max(0, ...waits);
    if (wait > 0) this.#waiting.set(task.id, since);
    else this.#waiting.delete(task.id);
    return Math.max(0, Math.min(wait, since + MAX_WAIT_MS - now));
  }
}

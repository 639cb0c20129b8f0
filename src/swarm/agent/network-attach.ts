/**
 * Asks the managers for an address on an attachable network, and gives it back.
 * (SwarmKit: manager/resourceapi; moby: daemon/cluster/networks.go)
 */

import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { ResourceAllocator } from "#proto/docker/swarmkit/resource_pb.js";
import { type Clock, sleep, timeLimit } from "../../base/time/clock.ts";
import { messageOf, SkeinError } from "../../base/errors.ts";
import { grpcCodeOf, grpcMessageOf, status } from "../../base/grpc/grpc.ts";
import type { Logger } from "../../base/log.ts";
import { rpcErrorText } from "../../base/grpc/rpc-error.ts";
import type { Attachments } from "./attachments.ts";
import type { RegisteredSession } from "./session.ts";
import { isTerminal } from "./transitions.ts";

/** Docker's own limit for an attachment, in all. */
const ATTACH_MS = 20_000;
const DETACH_MS = 5_000;
const AGAIN_MS = 100;

/** What the managers refuse, by the API's kinds. */
const kinds: Partial<Record<number, "notFound" | "forbidden" | "invalid">> = {
  [status.NOT_FOUND]: "notFound",
  [status.PERMISSION_DENIED]: "forbidden",
  [status.FAILED_PRECONDITION]: "forbidden",
  [status.INVALID_ARGUMENT]: "invalid",
};

export interface AttachmentClientOptions {
  readonly attachments: Attachments;
  readonly clock: Clock;
  readonly log: Logger;
  /** Every task assigned here. */
  tasks(): Task[];
  /** False where it is sure that no container has this task's address. */
  isAttached(taskId: string): boolean;
  /** The session of now, or the next one. */
  session(signal: AbortSignal): Promise<RegisteredSession>;
}

export class AttachmentClient {
  #options: AttachmentClientOptions;
  /** Requests that are under way. */
  readonly #asking = new Set<{ readonly containerId: string }>();
  /** Tasks that `attach` has given out. */
  readonly #given = new Set<string>();

  constructor(options: AttachmentClientOptions) {
    this.#options = options;
    options.attachments.arrivals.on(() => this.#giveBackUnclaimed());
  }

  async attach(request: {
    target: string;
    addresses: string[];
    containerId: string;
    signal?: AbortSignal;
  }): Promise<{ attachmentId: string; task: Task }> {
    const { target, addresses, containerId } = request;
    using limit = timeLimit(this.#options.clock, ATTACH_MS, request.signal);
    const asking = { containerId };
    this.#asking.add(asking);
    using over = new DisposableStack();
    over.defer(() => {
      this.#asking.delete(asking);
      this.#giveBackUnclaimed();
    });
    const attachmentId = await this.#ask(target, addresses, containerId, limit.signal);
    try {
      const task = await this.#options.attachments.wait(attachmentId, limit.signal);
      this.#given.add(attachmentId);
      return { attachmentId, task };
    } catch (error) {
      void this.detach(attachmentId);
      // The managers tell a node nothing of a task that waits for its address.
      const hint = `Another container, a service or a node's load balancer may have ${addresses.join(" or ")}.`;
      throw new SkeinError(
        "internal",
        `attaching to network failed, make sure your network options are correct and check manager logs: ${messageOf(error)}`,
        { cause: error, ...(addresses.length > 0 && limit.signal.aborted && { hint }) },
      );
    }
  }

  /**
   * Resolves also when no manager answers. The task is then complete, here and on disk, and its address is given
   * back with the next session, even after a restart.
   */
  async detach(attachmentId: string): Promise<void> {
    this.#given.delete(attachmentId);
    this.#options.attachments.detached(attachmentId);
    using limit = timeLimit(this.#options.clock, DETACH_MS);
    try {
      const { connection } = await this.#options.session(limit.signal);
      await connection.client(ResourceAllocator).detachNetwork({ attachmentId }, { signal: limit.signal });
    } catch (error) {
      if (grpcCodeOf(error) !== status.NOT_FOUND) {
        this.#options.log.warn("a network attachment is not yet given back", { attachment: attachmentId, error });
      }
    }
  }

  async detachAll(): Promise<void> {
    const all = this.#options.tasks().filter(({ spec }) => spec?.runtime.case === "attachment");
    await Promise.all(all.map(({ id }) => this.detach(id)));
  }

  /** A new session is there: gives back what could not be before. */
  resume(): void {
    for (const { id, spec, status: state } of this.#options.tasks()) {
      if (spec?.runtime.case === "attachment" && state && isTerminal(state.state)) void this.detach(id);
    }
  }

  /** The managers' answer was lost, or the daemon that asked is gone: such a task would keep its network from being removed. */
  #giveBackUnclaimed(): void {
    const { attachments, isAttached } = this.#options;
    const awaited = new Set([...this.#asking].map(({ containerId }) => containerId));
    for (const { id, spec } of attachments.assigned()) {
      const isAwaited = spec?.runtime.case === "attachment" && awaited.has(spec.runtime.value.containerId);
      if (!isAwaited && !this.#given.has(id) && !isAttached(id)) void this.detach(id);
    }
  }

  /**
   * Asks until a manager has answered: one that is lost, or has lost its leader, has not. What it may have made all the same is
   * replaced by the next request, or given back as unclaimed.
   */
  async #ask(target: string, addresses: string[], containerId: string, signal: AbortSignal): Promise<string> {
    const { clock, session } = this.#options;
    let unanswered: unknown;
    try {
      for (;;) {
        const { connection, over } = await session(signal);
        try {
          const request = { config: { target, addresses }, containerId };
          const call = { signal: AbortSignal.any([signal, over]) };
          return (await connection.client(ResourceAllocator).attachNetwork(request, call)).attachmentId;
        } catch (error) {
          if (signal.aborted || !(over.aborted || isPassing(error))) throw error;
          if (!over.aborted) unanswered = error;
        }
        await sleep(clock, AGAIN_MS, signal);
      }
    } catch (thrown) {
      const error = signal.aborted ? (unanswered ?? signal.reason) : thrown;
      const code = grpcCodeOf(error);
      const kind = (code !== undefined && kinds[code]) || "internal";
      throw new SkeinError(kind, `Could not attach to network ${target}: ${rpcErrorText(error)}`, { cause: error });
    }
  }
}

/** By these words managers say that the lead has changed, or that nobody has it. */
const isPassing = (error: unknown): boolean =>
  [status.UNAVAILABLE, status.ABORTED, status.CANCELLED].some((code) => code === grpcCodeOf(error)) ||
  /lost leader status|no elected cluster leader|does not have a leader|another manager leads|redirect to leader|outcome is unknown/.test(
    grpcMessageOf(error),
  );

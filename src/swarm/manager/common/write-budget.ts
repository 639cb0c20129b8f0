/**
 * Limits the writes that one node can repeat at will. Each is replicated and stays in the store's history for minutes,
 * so without a limit one node could fill the store. This is a token bucket of bytes for each node.
 */
import { create, toBinary } from "@bufbuild/protobuf";
import { type Node, NodeSchema, type Task, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { GrpcError, status } from "../../../base/grpc/grpc.ts";
import type { Clock } from "../../../base/time/clock.ts";

const BURST_BYTES = 64 << 20;
const BYTES_PER_MS = (128 << 10) / 1000;
/** Each write is charged at least this much, because even a small one costs a commit. */
const MIN_WRITE_BYTES = 4 << 10;

/** A write stores the whole object. These are the sizes of the fields that can be large. */
export const nodeWriteBytes = ({ blockedPaths, certificate, description, holdings, volumeCopies }: Node): number =>
  toBinary(NodeSchema, create(NodeSchema, { blockedPaths, certificate, description, holdings, volumeCopies })).length;
export const taskWriteBytes = ({ spec, status }: Task): number =>
  toBinary(TaskSchema, create(TaskSchema, { spec, status })).length;

export class WriteBudget {
  readonly #clock: Clock;
  /** When each node's bucket will be full again. The node that has not written for the longest comes first. */
  readonly #fullAt = new Map<string, number>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Returns false, and charges nothing, if the node cannot afford to write an object of this size. */
  trySpend(nodeId: string, bytes: number): boolean {
    const now = this.#clock.steady();
    for (const [id, fullAt] of this.#fullAt) {
      if (fullAt > now) break;
      this.#fullAt.delete(id);
    }
    const fullAt = Math.max(this.#fullAt.get(nodeId) ?? now, now) + Math.max(bytes, MIN_WRITE_BYTES) / BYTES_PER_MS;
    if ((fullAt - now) * BYTES_PER_MS > BURST_BYTES) return false;
    this.#fullAt.delete(nodeId);
    this.#fullAt.set(nodeId, fullAt);
    return true;
  }

  spend(nodeId: string, bytes = 0): void {
    if (!this.trySpend(nodeId, bytes)) {
      throw new GrpcError(status.RESOURCE_EXHAUSTED, `node ${nodeId} has sent too many changes; try again later`);
    }
  }
}

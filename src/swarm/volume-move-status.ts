/** The documents of the API for volume moves, and how they follow from the store. Pure. */
import { type Node, type Task, type VolumeMove, VolumeMove_Phase } from "#proto/docker/swarmkit/objects_pb.js";
import { timestampMs } from "./manager/defaults.ts";
import { isLost } from "./manager/tasks.ts";
import type { VolumeTransfers } from "./volume-transfers.ts";

/** How a manager reaches the nodes of a move. */
export interface MoveNodes {
  transfers(nodeId: string): VolumeTransfers;
  /** Resolves when the node has the task's image. */
  fetchImage(nodeId: string, task: Task, signal: AbortSignal): Promise<void>;
}

export interface MoveRefusal {
  readonly reason: string;
  /** Shell commands that remove the reason, in order. There may be none. */
  readonly commands: readonly string[];
}

/** The part of a plan that needs no node. */
export interface StoredMovePlan {
  /** Empty if the slot has no pin. */
  readonly sourceNodeId: string;
  readonly volumes: readonly string[];
  /** The next task of each slot that restarts. */
  readonly restarts: readonly Task[];
  readonly refusals: readonly MoveRefusal[];
  readonly warnings: readonly string[];
}

/** What a move would do. It can be made if there are no refusals. */
export interface VolumeMovePlan {
  readonly service: string;
  readonly slot: number;
  /** Names of nodes. `from` is empty if the slot has no pin, and `to` if no node was named and none is suitable. */
  readonly from: string;
  readonly to: string;
  readonly toId: string;
  /** Sizes are absent if the source could not be asked. */
  readonly volumes: readonly { readonly name: string; readonly bytes?: number; readonly files?: number }[];
  /** On the target; absent if it could not be asked. */
  readonly freeBytes?: number;
  /** The slots that are stopped and started on the target, as "db.1". */
  readonly restarts: readonly string[];
  readonly refusals: readonly MoveRefusal[];
  readonly warnings: readonly string[];
}

export interface VolumeMoveView {
  readonly id: string;
  /** Empty for a move that restored managers found on the nodes. */
  readonly service: string;
  readonly slot: number;
  readonly from: string;
  readonly to: string;
  readonly volumes: readonly string[];
  /**
   * The tasks run while `preparing` and `copying`, and are down from `stopping` through `final` to `starting`. From
   * `starting` on, the data is on the target. `recovering`: restored managers are asking the target for the outcome.
   */
  readonly state:
    | "preparing"
    | "copying"
    | "stopping"
    | "final"
    | "starting"
    | "moved"
    | "aborting"
    | "aborted"
    | "recovering";
  /** The state is `moved` or `aborted`, and stays so. */
  readonly finished: boolean;
  readonly cancellable: boolean;
  /** The volumes' size when the move began. */
  readonly totalBytes: number;
  /** The current or last pass, from 1, what it has sent, and how fast. */
  readonly pass: number;
  readonly bytes: number;
  readonly bytesPerSecond: number;
  /** The duration of the last pass while the tasks ran. Stopping and starting them comes on top. */
  readonly expectedDowntimeMs?: number;
  readonly maxDowntimeMs: number;
  /** From the request to stop until all tasks ran again. */
  readonly downtimeMs?: number;
  /** Why the move was aborted: "cancelled", or a failure. The data is still on the source. */
  readonly error?: string;
  /** Why a stopped task has not started again. */
  readonly startError?: string;
  /** RFC 3339. */
  readonly startedAt: string;
}

/** A slot that is pinned to a node. */
export interface PinnedSlotView {
  readonly service: string;
  readonly serviceId: string;
  readonly slot: number;
  readonly node: string;
  readonly nodeId: string;
  /** Names of volumes, and paths of bind mounts. */
  readonly sources: readonly string[];
}

export const refusalText = (refusals: readonly MoveRefusal[]): string =>
  refusals.map(({ reason, commands }) => [reason, ...commands].join("\n    ")).join("\n");

const { COPYING, STOPPING, FINAL, COMMITTED, ABORTED } = VolumeMove_Phase;

type NodeLookup = { node(id: string): Node | undefined };

function stateOfMove(move: VolumeMove, swarm: NodeLookup): VolumeMoveView["state"] {
  const isAwaited = (hasEnded: boolean, nodeId: string) => !hasEnded && !isLost(swarm.node(nodeId));
  const isBusy =
    !move.resumedAt ||
    isAwaited(move.targetEnded, move.targetNodeId) ||
    (isAwaited(move.sourceEnded, move.sourceNodeId) && (move.targetEnded || move.phase === ABORTED));
  if (move.phase === COPYING) return move.pass === 0 ? "preparing" : "copying";
  if (move.phase === STOPPING) return "stopping";
  if (move.phase === FINAL) return "final";
  if (move.phase === COMMITTED) return isBusy ? "starting" : "moved";
  if (move.phase === ABORTED) return isBusy ? "aborting" : "aborted";
  return "recovering";
}

export function volumeMoveView(move: VolumeMove, swarm: NodeLookup): VolumeMoveView {
  const state = stateOfMove(move, swarm);
  const expected = move.precopyMs.at(-1);
  const wasDown = move.resumedAt && move.stoppedSlots.length > 0 && move.startError === "";
  return {
    id: move.id,
    service: move.serviceName,
    slot: Number(move.slot),
    from: move.sourceName,
    to: move.targetName,
    volumes: move.volumes,
    state,
    finished: state === "moved" || state === "aborted",
    cancellable: move.phase <= FINAL,
    totalBytes: Number(move.totalBytes),
    pass: move.pass,
    bytes: Number(move.passBytes),
    bytesPerSecond: move.passMs > 0n ? Number((move.passBytes * 1000n) / move.passMs) : 0,
    ...(expected !== undefined && { expectedDowntimeMs: Number(expected) }),
    maxDowntimeMs: Number(move.maxDowntimeMs),
    ...(wasDown && { downtimeMs: Math.max(0, Math.round(timestampMs(move.resumedAt) - timestampMs(move.stoppedAt))) }),
    ...(move.error !== "" && { error: move.error }),
    ...(move.startError !== "" && { startError: move.startError }),
    startedAt: new Date(timestampMs(move.startedAt)).toISOString(),
  };
}

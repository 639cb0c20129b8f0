/** Converts the stored record of a volume move to the document that the API returns. */
import { type Node, type Task, type VolumeMove, VolumeMove_Phase } from "#proto/docker/swarmkit/objects_pb.js";
import { timestampMs } from "../manager/common/defaults.ts";
import { isLost } from "../manager/common/tasks.ts";
import type { MoveRefusal, VolumeMoveView } from "./move-views.ts";
import type { VolumeTransfers } from "./transfers.ts";
import type { NodeCaller } from "../calls/node-call.ts";

/** How a manager reaches the nodes of a move. */
export interface MoveNodes {
  transfers(nodeId: string): VolumeTransfers;
  caller(nodeId: string, signal?: AbortSignal): NodeCaller;
  /** Resolves when the node has the task's image. */
  fetchImage(nodeId: string, task: Task, signal: AbortSignal): Promise<void>;
}

/** The part of a move's plan that follows from the store alone, without a request to any node. */
export interface StoredMovePlan {
  /** Empty if the slot has no pin. */
  readonly sourceNodeId: string;
  readonly volumes: readonly string[];
  /** The next task of each slot that restarts. */
  readonly restarts: readonly Task[];
  readonly refusals: readonly MoveRefusal[];
  readonly warnings: readonly string[];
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

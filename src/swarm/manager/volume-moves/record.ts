/** The stored moves, which are in the cluster object so that one transaction changes a move and its pins. Pure. */
import { type Task, type VolumeMove, VolumeMove_Phase } from "#proto/docker/swarmkit/objects_pb.js";
import { pinnableStorageOf } from "../../storage.ts";
import type { Reader } from "../../store/memory.ts";
import type { Transaction } from "../../store/transaction.ts";

const { COPYING, STOPPING, FINAL, RECOVERING } = VolumeMove_Phase;

/** How many moves are retained after they have ended. */
export const MOVE_HISTORY = 10;

export type MoveRole = "source" | "target";

export const allMoves = (view: Reader): readonly VolumeMove[] => view.all("cluster")[0]?.volumeMoves ?? [];

/** Whether the move is on its way to the commit, and can be cancelled. */
export const isUnderWay = ({ phase }: VolumeMove): boolean =>
  phase === COPYING || phase === STOPPING || phase === FINAL;

/** Whether nothing is left to do or to observe. */
export const hasEnded = (move: VolumeMove): boolean =>
  move.sourceEnded && move.targetEnded && move.resumedAt !== undefined;

export const nodeIdOf = (move: VolumeMove, role: MoveRole): string =>
  role === "source" ? move.sourceNodeId : move.targetNodeId;

export const slotKey = ({ serviceId, slot }: Pick<Task, "serviceId" | "slot">): string => `${serviceId}.${slot}`;

export const volumeUsedBy = (task: Task, volumes: readonly string[]): string | undefined =>
  pinnableStorageOf(task).find(({ source }) => volumes.includes(source))?.source;

/** Adds or replaces a move. */
export function writeMove(tx: Transaction, move: VolumeMove): void {
  const [cluster] = tx.all("cluster");
  if (!cluster) return;
  const at = cluster.volumeMoves.findIndex(({ id }) => id === move.id);
  const moves = at < 0 ? [...cluster.volumeMoves, move] : cluster.volumeMoves.with(at, move);
  const forgotten = moves.filter(hasEnded).slice(0, -MOVE_HISTORY);
  tx.update("cluster", { ...cluster, volumeMoves: moves.filter((one) => !forgotten.includes(one)) });
}

/** For a store that may have lost its last writes: a move that it shows under way may have been committed since. */
export function doubtMoves(tx: Transaction): void {
  for (const move of allMoves(tx).filter(isUnderWay)) writeMove(tx, { ...move, phase: RECOVERING });
}

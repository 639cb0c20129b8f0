/**
 * Reads and writes `VolumeMove` records, which describe moves, backup and restore jobs, and restores of old copies.
 * They are stored in the cluster object. This module is pure.
 */
import { type Task, type VolumeMove, VolumeMove_Kind, VolumeMove_Phase } from "#proto/docker/swarmkit/objects_pb.js";
import { pinnableStorageOf } from "../../../volumes/storage.ts";
import type { Reader } from "../../../store/memory.ts";
import type { Transaction } from "../../../store/transaction.ts";
import { isDesiredRunning, isJob, isOnNode } from "../../common/tasks.ts";

const { COPYING, STOPPING, FINAL, ABORTED, RECOVERING } = VolumeMove_Phase;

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

export const isMove = ({ kind }: VolumeMove): boolean => kind === VolumeMove_Kind.MOVE;

export const isReinstate = ({ kind }: VolumeMove): boolean => kind === VolumeMove_Kind.REINSTATE;

export const hasJob = (move: VolumeMove): boolean => !isMove(move) && !isReinstate(move);

/** Whether the job of a record may run. */
export const admitsJob = ({ kind, phase, pass }: VolumeMove): boolean =>
  kind === VolumeMove_Kind.STOP ? phase === FINAL : kind === VolumeMove_Kind.REPLACE && phase === COPYING && pass > 0;

/**
 * Whether a record blocks other moves and jobs on these volumes. An aborted one does not: its node may never return.
 */
export function blocksAccess(move: VolumeMove, volumes: readonly string[]): boolean {
  const isOpen = move.phase !== ABORTED && (isUnderWay(move) || !move.targetEnded);
  return isOpen && !move.namesForeignVolumes && move.volumes.some((volume) => volumes.includes(volume));
}

export const nodeIdOf = (move: VolumeMove, role: MoveRole): string =>
  role === "source" ? move.sourceNodeId : move.targetNodeId;

export const slotKey = ({ serviceId, slot }: Pick<Task, "serviceId" | "slot">): string => `${serviceId}.${slot}`;

export const volumeUsedBy = (task: Task, volumes: readonly string[]): string | undefined =>
  pinnableStorageOf(task).find(({ source }) => volumes.includes(source))?.source;

/** The tasks that may have the volumes open on the source. */
export const usersOf = (move: VolumeMove, view: Reader): Task[] =>
  view.tasksOfNode(move.sourceNodeId).filter((task) => isOnNode(task) && volumeUsedBy(task, move.volumes));

/** Whether the task belongs to an active job. A move waits for it, because a job cannot resume where it was stopped. */
export const isJobTask = (task: Task, view: Reader): boolean =>
  isDesiredRunning(task) && isJob(view.get("service", task.serviceId) ?? { spec: undefined });

/**
 * The name of a job that uses the volumes and must finish before their other users are stopped; "" if there is none.
 */
export const blockingJobName = (move: VolumeMove, view: Reader): string =>
  usersOf(move, view).find((user) => isJobTask(user, view))?.serviceAnnotations?.name ?? "";

export const jobWaitText = (move: VolumeMove, jobName: string): string =>
  `waiting for job ${jobName}, which uses volume ${move.volumes.join(", ")} on ${move.targetName}`;

/** Adds or replaces a record. A job's record is dropped once it has ended, because the job's task shows the result. */
export function writeMove(tx: Transaction, move: VolumeMove): void {
  const [cluster] = tx.all("cluster");
  if (!cluster) return;
  const at = cluster.volumeMoves.findIndex(({ id }) => id === move.id);
  const moves = at < 0 ? [...cluster.volumeMoves, move] : cluster.volumeMoves.with(at, move);
  const history = moves.filter((record) => !hasJob(record) && hasEnded(record)).slice(-MOVE_HISTORY);
  tx.update("cluster", {
    ...cluster,
    volumeMoves: moves.filter((record) => !hasEnded(record) || history.includes(record)),
  });
}

/**
 * Marks unfinished moves as RECOVERING. Call this if the store may have lost writes, which could include their commits.
 */
export function doubtMoves(tx: Transaction): void {
  const doubtful = allMoves(tx).filter((move) => isUnderWay(move) && move.kind !== VolumeMove_Kind.STOP);
  for (const move of doubtful) writeMove(tx, { ...move, phase: RECOVERING });
}

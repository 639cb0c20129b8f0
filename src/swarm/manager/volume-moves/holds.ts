/**
 * Volumes that no task may be assigned to for now. Pure. The hold is in the scheduler, because a task that is only
 * `Ready` has already created its volumes.
 */
import type { Cluster, Task, VolumeMove } from "#proto/docker/swarmkit/objects_pb.js";
import { isMove, volumeUsedBy } from "./record.ts";

export interface VolumeHold {
  readonly nodeId: string;
  readonly volumes: readonly string[];
  /** What `service ps` shows for a task that needs them. */
  readonly reason: string;
  /** The task for which they are held. */
  readonly jobTaskId?: string;
}

export const reasonOfMove = (move: VolumeMove): string =>
  isMove(move)
    ? `waiting for the move of volume ${move.volumes.join(", ")} from ${move.sourceName} to ${move.targetName}`
    : `waiting for job ${move.serviceName}, which has volume ${move.volumes.join(", ")}`;

/** The source is held from the stop, and the target from the start, until that node has acted on the outcome. */
function holdsOfMove(move: VolumeMove): VolumeHold[] {
  const [{ volumes, jobTaskId }, reason] = [move, reasonOfMove(move)];
  if (!isMove(move))
    return move.stoppedAt && !move.targetEnded ? [{ nodeId: move.targetNodeId, volumes, reason, jobTaskId }] : [];
  return [
    ...(move.stoppedAt && !move.sourceEnded ? [{ nodeId: move.sourceNodeId, volumes, reason }] : []),
    ...(move.targetEnded ? [] : [{ nodeId: move.targetNodeId, volumes, reason }]),
  ];
}

export const volumeHolds = (cluster: Cluster | undefined): VolumeHold[] =>
  cluster?.volumeMoves.flatMap(holdsOfMove) ?? [];

export const holdsAgainst = (holds: readonly VolumeHold[], task: Task): VolumeHold[] =>
  holds.filter(({ volumes, jobTaskId }) => jobTaskId !== task.id && volumeUsedBy(task, volumes) !== undefined);

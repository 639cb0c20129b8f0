/**
 * A hold keeps the scheduler from assigning tasks to a node while their volume there is being moved, backed up or
 * restored. Delaying only the start would be too late, because a task in `Ready` has already created its volumes. This
 * module is pure.
 */
import type { Cluster, Task, VolumeMove } from "#proto/docker/swarmkit/objects_pb.js";
import { blocksAccess, isMove, isReinstate, volumeUsedBy } from "../../records/move.ts";

export interface VolumeHold {
  readonly nodeId: string;
  readonly volumes: readonly string[];
  /** What `service ps` shows for a task that needs them. */
  readonly reason: string;
  /** The job task for which the volumes are held. The hold does not apply to it. */
  readonly jobTaskId?: string;
}

export function reasonOfMove(move: VolumeMove): string {
  const volumes = `volume ${move.volumes.join(", ")}`;
  if (isMove(move)) return `waiting for the move of ${volumes} from ${move.sourceName} to ${move.targetName}`;
  if (isReinstate(move)) return `waiting for the restore of an old copy of ${volumes} on ${move.targetName}`;
  return `waiting for job ${move.serviceName}, which has ${volumes}`;
}

/**
 * A move holds the source from when its tasks are stopped, and the target from the beginning. Each hold lasts until
 * that node has applied the commit or the abort.
 */
function holdsOfMove(move: VolumeMove): VolumeHold[] {
  const { volumes, jobTaskId } = move;
  const reason = reasonOfMove(move);
  if (isReinstate(move) && move.sourceNodeId !== move.targetNodeId) {
    const holdsSource = move.stoppedAt && blocksAccess(move, volumes);
    const nodeIds = [...(holdsSource ? [move.sourceNodeId] : []), ...(move.targetEnded ? [] : [move.targetNodeId])];
    return nodeIds.map((nodeId) => ({ nodeId, volumes, reason }));
  }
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

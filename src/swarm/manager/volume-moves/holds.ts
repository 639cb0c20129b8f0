/**
 * Volumes that no task may be assigned to for now. Pure. The hold is in the scheduler, because a task that is only
 * `Ready` has already created its volumes.
 */
import type { Cluster, Task, VolumeMove } from "#proto/docker/swarmkit/objects_pb.js";
import { blocksAccess, isMove, isReinstate, volumeUsedBy } from "./record.ts";

export interface VolumeHold {
  readonly nodeId: string;
  readonly volumes: readonly string[];
  /** What `service ps` shows for a task that needs them. */
  readonly reason: string;
  /** The task for which they are held. */
  readonly jobTaskId?: string;
}

export function reasonOfMove(move: VolumeMove): string {
  const volumes = `volume ${move.volumes.join(", ")}`;
  if (isMove(move)) return `waiting for the move of ${volumes} from ${move.sourceName} to ${move.targetName}`;
  if (isReinstate(move)) return `waiting for the restore of an old copy of ${volumes} on ${move.targetName}`;
  return `waiting for job ${move.serviceName}, which has ${volumes}`;
}

/** The source is held from the stop, and the target from the start, until that node has acted on the outcome. */
function holdsOfMove(move: VolumeMove): VolumeHold[] {
  const [{ volumes, jobTaskId }, reason] = [move, reasonOfMove(move)];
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

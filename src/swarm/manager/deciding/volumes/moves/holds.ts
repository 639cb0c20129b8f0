/**
 * A hold keeps the scheduler from assigning tasks to a node while their volume there is being moved, backed up or
 * restored. Delaying only the start would be too late, because a task in `Ready` has already created its volumes. This
 * module is pure.
 */
import type { Cluster, Task, VolumeMove } from "#proto/docker/swarmkit/objects_pb.js";
import { blocksAccess, hasJob, isMove, isReinstate, volumeUsedBy } from "../../records/move.ts";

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
  const { volumes, jobTaskId, stoppedAt, sourceNodeId, targetNodeId } = move;
  const isInPlace = hasJob(move) || (isReinstate(move) && sourceNodeId === targetNodeId);
  const isSourceOpen = isMove(move) ? !move.sourceEnded : blocksAccess(move, volumes);
  const nodeIds = !isInPlace && stoppedAt && isSourceOpen ? [sourceNodeId] : [];
  if (!move.targetEnded && (stoppedAt || !isInPlace)) nodeIds.push(targetNodeId);
  return nodeIds.map((nodeId) => ({ nodeId, volumes, reason: reasonOfMove(move), ...(jobTaskId && { jobTaskId }) }));
}

export const volumeHolds = (cluster: Cluster | undefined): VolumeHold[] =>
  cluster?.volumeMoves.flatMap(holdsOfMove) ?? [];

export const holdsAgainst = (holds: readonly VolumeHold[], task: Task): VolumeHold[] =>
  holds.filter(({ volumes, jobTaskId }) => jobTaskId !== task.id && volumeUsedBy(task, volumes) !== undefined);

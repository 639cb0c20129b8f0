/**
 * Volumes that no task may be assigned to for now. Pure. The hold is in the scheduler, because a task that is only
 * `Ready` has already created its volumes.
 */
import type { Cluster, Task, VolumeMove } from "#proto/docker/swarmkit/objects_pb.js";
import { volumeUsedBy } from "./record.ts";

export interface VolumeHold {
  readonly nodeId: string;
  readonly volumes: readonly string[];
  /** What `service ps` shows for a task that needs them. */
  readonly reason: string;
}

/** The source is held from the stop, and the target from the start, until that node has acted on the outcome. */
function holdsOfMove(move: VolumeMove): VolumeHold[] {
  const { volumes, sourceName, targetName } = move;
  const reason = `waiting for the move of volume ${volumes.join(", ")} from ${sourceName} to ${targetName}`;
  return [
    ...(move.stoppedAt && !move.sourceEnded ? [{ nodeId: move.sourceNodeId, volumes, reason }] : []),
    ...(move.targetEnded ? [] : [{ nodeId: move.targetNodeId, volumes, reason }]),
  ];
}

export const volumeHolds = (cluster: Cluster | undefined): VolumeHold[] =>
  cluster?.volumeMoves.flatMap(holdsOfMove) ?? [];

export const holdsAgainst = (holds: readonly VolumeHold[], task: Task): VolumeHold[] =>
  holds.filter(({ volumes }) => volumeUsedBy(task, volumes) !== undefined);

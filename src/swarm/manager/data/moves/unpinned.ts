/**
 * Supports `skein node drain --move-volumes` for services that have one replica and no pin. From the stop until such a
 * slot has a node again, the move's record says where its data is. After that, the slot prefers that node as any slot
 * does. This module is pure.
 */
import type { Service, Task, VolumeMove } from "#proto/docker/swarmkit/objects_pb.js";
import { VolumeMove_Phase } from "#proto/docker/swarmkit/objects_pb.js";
import { managersLacking } from "../../../specs/features.ts";
import { nodeNameOf } from "../../../status/names.ts";
import type { Reader } from "../../../store/memory.ts";
import { byAge, lastStarted } from "../../orchestrator/tasks/task.ts";
import { hasStarted } from "../placement/predecessor.ts";
import { isDesiredRunning } from "../../tasks.ts";
import { allMoves, slotKey, volumeUsedBy } from "./record.ts";

export const hasOneReplica = ({ spec }: Service): boolean =>
  spec?.mode.case === "replicated" && spec.mode.value.replicas === 1n;

export const dataNodeOf = (move: VolumeMove): string =>
  move.phase === VolumeMove_Phase.COMMITTED ? move.targetNodeId : move.sourceNodeId;

/** The move that has stopped a task's slot, and decides where it starts. */
export const placingMove = (task: Task, view: Reader): VolumeMove | undefined =>
  allMoves(view).findLast(
    ({ unplacedSlots, volumes }) =>
      unplacedSlots.length > 0 && unplacedSlots.includes(slotKey(task)) && volumeUsedBy(task, volumes) !== undefined,
  );

/**
 * Whether the task's slot no longer needs the move's record to find its data. A task that was sent to a third node during
 * the copy knows only the source, and would pass that on to its replacement if it is rejected there.
 */
export function isPlacedAfter(move: VolumeMove, task: Task): boolean {
  if (task.nodeId === "") return false;
  const knowsData = [task.nodeId, task.dataLocation?.nodeId].includes(dataNodeOf(move));
  return knowsData || hasStarted(task) || volumeUsedBy(task, move.volumes) === undefined;
}

/** The node on which the slot with these tasks has its volumes; undefined if it has finished, or never started. */
export function unpinnedHome(tasks: readonly Task[], view: Reader): string | undefined {
  const live = tasks.filter(isDesiredRunning).sort(byAge);
  const [current] = live;
  if (!current) return undefined;
  const move = placingMove(current, view);
  if (move) return dataNodeOf(move);
  return lastStarted(live)?.nodeId ?? current.dataLocation?.nodeId ?? lastStarted(tasks)?.nodeId;
}

/**
 * Describes a manager that is too old for such moves. As the leader, it would start the slot on any node afterwards.
 */
export function olderManager(view: Reader): string | undefined {
  const [older] = managersLacking(view.all("node"), "move-checks");
  return older && `manager ${nodeNameOf(older)} moves only the volumes of pinned services: upgrade Skein there`;
}

/** What the planner may ask about the volumes of one service's slots. It knows nothing else of them. */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";

export interface SlotVolumes {
  /** Says which of the data of the task's slot is on a node that the service's new constraints exclude. */
  dataWait(task: Task): string | undefined;
  /** During that wait, the constraints for the task's replacement. */
  constraintsWithData(task: Task): string[] | undefined;
  /** Says what the service's spec would wait for in the task's slot, if the task's own version need not wait. */
  blockedWait(task: Task): string | undefined;
  /** Whether there is such a wait, and the task's replacement keeps its version for it. */
  keepsVersionWhileBlocked(task: Task): boolean;
  /** Whether a volume move has taken a pending task's data to a node that only the service's spec allows. */
  cannotFollowData(task: Task): boolean;
  /** Whether the task's slot was released from its data while the spec has a constraint that the task lacks. */
  isReleasedForUpdate(task: Task): boolean;
  /** Whether the task's slot can run only on the task's node, because its data is there. */
  isBoundToNode(task: Task): boolean;
  /** The slots that are filled before the others, and removed after them. */
  precedingSlots(): readonly bigint[];
}

/**
 * Decides whether a working task keeps running when no node has capacity ("room") for its updated replacement. This
 * module is pure.
 */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { hasPublishLabels } from "../../../../../base/net/publish-labels.ts";
import { hasFeature, requiredFeatures } from "../../../../specs/features.ts";
import type { Reader } from "../../../../store/memory.ts";
import { constraintsOf, meets } from "../../records/constraints.ts";
import { isDesiredRunning, isInvalid, isJob, isOnNode, isSkeinNode } from "../../../common/tasks.ts";
import { isDirty } from "../tasks/task.ts";
import { isUpdatePaused, isUpdateWaiting } from "../../records/update-status.ts";

/**
 * The old task may keep running only on a node that the new spec allows. Operators stop a service on purpose with a
 * constraint that no node meets, and a label that restricts access must take effect even if the old task's node does
 * not support it.
 */
export function mayWaitForRoom(old: Task, replacement: Task, view: Reader): boolean {
  const node = view.get("node", old.nodeId);
  const constraints = constraintsOf(replacement.spec);
  if (!node || isInvalid(node) || !constraints || !meets(node, constraints)) return false;
  if (hasPublishLabels(replacement.serviceAnnotations?.labels ?? {}) && !isSkeinNode(node)) return false;
  return requiredFeatures(replacement).every(({ feature }) => hasFeature(node, feature));
}

/**
 * The tasks that other services' updates are about to replace. An update does not wait for their ports or reservations,
 * because two services that swap ports would deadlock.
 */
export function outdatedTasksOfOtherUpdates(own: Service, view: Reader): Task[] {
  return view.all("service").flatMap((service) => {
    if (service.id === own.id || isJob(service) || isUpdatePaused(service) || isUpdateWaiting(service)) return [];
    return view
      .tasksOfService(service.id)
      .filter((task) => isDesiredRunning(task) && isOnNode(task))
      .filter((task) => isDirty(service, task, view.get("node", task.nodeId)));
  });
}

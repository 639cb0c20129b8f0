/**
 * The rules for fetching an image before its task exists: which nodes may do so, and by which image reference. This
 * module is pure.
 */
import type { Node, Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { labelValue } from "../../../../../base/labels/values.ts";
import { hasFeature } from "../../../../specs/features.ts";
import { containerOf, isImmutable } from "../../../../specs/image-pin.ts";
import type { Reader } from "../../../../store/memory.ts";
import { isDrained, isJob, isOnNode, stateOf, isLost } from "../../../common/tasks.ts";
import { getsNewTask } from "../../records/eligibility.ts";
import { nextTaskOf } from "../tasks/task.ts";
import { isUpdateUnderWay } from "../../records/update-status.ts";

export const fetchesFirst = (service: Service): boolean =>
  !isJob(service) && labelValue(service.spec?.annotations?.labels, "skein.image.prefetch") === "true";

export const canPrefetch = (node: Node): boolean => hasFeature(node, "image-prefetch");

/** A key that is equal for tasks that refer to the same image. */
export function imageKeyOf({ spec, serviceAnnotations }: Task): string {
  const { image, imagePin, registryImage } = containerOf(spec) ?? {};
  const source = labelValue(serviceAnnotations?.labels, "skein.image.source");
  return JSON.stringify([image, source, registryImage?.digest, imagePin?.variants.map(({ id }) => id)]);
}

/**
 * A key that is equal for the tasks of a service whose start checks on one node have the same result. It includes the
 * slot if a mount has a template, which may expand differently in each slot.
 */
export function checkKey({ spec, specVersion, slot }: Task): string {
  const hasTemplate = containerOf(spec)?.mounts.some(({ source, volumeOptions }) =>
    [source, ...Object.values(volumeOptions?.driverConfig?.options ?? {})].some((text) => text.includes("{{")),
  );
  return `${specVersion?.index} ${hasTemplate ? slot : ""}`;
}

/** The task with an image that is fetched without moving a tag; undefined if only the tag is known. */
export function byDigest(task: Task): Task | undefined {
  const container = containerOf(task.spec);
  if (!task.spec || !container) return undefined;
  if (container.imagePin || isImmutable(container.image)) return task;
  if (!container.registryImage?.digest) return undefined;
  const value = { ...container, registryImage: { ...container.registryImage, exact: true } };
  return { ...task, spec: { ...task.spec, runtime: { case: "container", value } } };
}

/** Whether another replica shows that the node has the task's image. A tag alone may have moved since. */
export function runsImageOf(task: Task, nodeId: string, view: Reader): boolean {
  const isProof = (other: Task) =>
    other.serviceId === task.serviceId &&
    stateOf(other) === TaskState.RUNNING &&
    imageKeyOf(other) === imageKeyOf(task);
  return byDigest(task) !== undefined && view.tasksOfNode(nodeId).some(isProof);
}

/** The tasks that an update or a drain may bring to a node. It may get their images from other nodes. */
export function possibleReplacements(nodeId: string, view: Reader): Task[] {
  const drained = view.all("node").filter(isDrained);
  const leaving = Map.groupBy(
    drained.flatMap(({ id }) => view.tasksOfNode(id).filter(isOnNode)),
    ({ serviceId }) => serviceId,
  );
  const node = view.get("node", nodeId);
  return view.all("service").flatMap((service) => {
    const own = leaving.get(service.id) ?? [];
    if (!fetchesFirst(service) || (own.length === 0 && !isUpdateUnderWay(service))) return [];
    const next = nextTaskOf(service, 0n, nodeId);
    // While an update waits, a drain keeps the earlier version.
    return [next, ...own]
      .filter((task) => getsNewTask(node, { ...service, spec: service.spec && { ...service.spec, task: task.spec } }))
      .map((task) => ({ ...task, nodeId }));
  });
}

export const canCheck = (node: Node | undefined): node is Node =>
  node !== undefined && !isLost(node) && hasFeature(node, "move-checks");

export interface ImageRequest {
  readonly nodeId: string;
  readonly task: Task;
  readonly needsImage: boolean;
  readonly needsCheck: boolean;
  /**
   * Whether a slot waits for the result. The result of a mere prefetch is ignored, since the image may be pruned again.
   */
  readonly isAwaited: boolean;
}

/** `unfit`: the node's check has found that the task could not start there. */
export type FetchResult =
  { readonly is: "present" | "unknown" } | { readonly is: "missing" | "unfit"; readonly error: string };

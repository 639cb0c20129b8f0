/** Which images services and tasks refer to, and which nodes may have them. Pure. */
import { create } from "@bufbuild/protobuf";
import { type Node, type Service, type Task, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import {
  type ContainerSpec,
  NodeSpec_Availability,
  type ServiceSpec,
  type TaskSpec,
} from "#proto/docker/swarmkit/specs_pb.js";
import { NodeStatus_State, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { memoize } from "../../../base/collections/memo.ts";
import { digestPattern, normalise, parseReference, repositoryOf } from "../../../base/image-reference.ts";
import type { ResourceUse } from "../../../base/stacks/uses.ts";
import { nameOf } from "../../../swarm/status/names.ts";
import { hasFeature } from "../../../swarm/specs/features.ts";
import { containerOf, isImmutable } from "../../../swarm/specs/image-pin.ts";
import { constraintsOf, meets } from "../../../swarm/manager/deciding/records/constraints.ts";
import { isJob, isOnNode, isOver, stateOf } from "../../../swarm/manager/common/tasks.ts";
import type { ImageUses } from "./types.ts";
import type { ControlApi } from "../../../swarm/types.ts";
import { specsInUse } from "../../../swarm/manager/deciding/jobs/record.ts";

/** Expands an image name to its full form. Returns an image ID unchanged, and undefined for an invalid reference. */
export function referenceOf(image: string): string | undefined {
  try {
    return digestPattern.test(image) ? image : normalise(image);
  } catch {
    return undefined;
  }
}

export const withDigest = (image: string, digest: string): string => `${repositoryOf(parseReference(image))}@${digest}`;

/** Whether the image was deployed from a node's copy, so that it may be impossible to pull. */
function isPinned(spec: TaskSpec | undefined): boolean {
  const container = containerOf(spec);
  return Boolean(container?.imagePin ?? container?.registryImage?.id);
}

const referencesIn = memoize((spec: TaskSpec): string[] => {
  const container = containerOf(spec);
  if (container?.imagePin) return container.imagePin.variants.map(({ id }) => id);
  const reference = container && referenceOf(container.image);
  if (!reference) return [];
  const digest = container.registryImage?.digest;
  if (!digest) return [reference];
  return [withDigest(reference, digest), ...(isPinned(spec) ? [] : [reference])];
});

/** The ids of a pin, or else the spec's own reference and its recorded digest. */
const referencesOf = (spec: TaskSpec | undefined): string[] => (spec ? referencesIn(spec) : []);

/** Every ID and name under which a node may have the image that it would run. */
export function localNamesOf({ image, imagePin, registryImage }: ContainerSpec): string[] {
  const names = imagePin?.variants.map(({ id }) => id) ?? [];
  const reference = referenceOf(image);
  if (reference) names.push(reference);
  if (reference && registryImage?.digest) names.push(withDigest(reference, registryImage.digest));
  return names;
}

/** What the services run or roll back to, and what their unfinished tasks run. */
const currentSpecs = (services: readonly Service[], tasks: readonly Task[]) => [
  ...services.flatMap((service) =>
    [...specsInUse(service), service.previousSpec].map((spec) => ({ service: nameOf(service), spec: spec?.task })),
  ),
  ...tasks
    .filter((task) => !isOver(task))
    .map(({ serviceAnnotations, spec }) => ({ service: serviceAnnotations?.name ?? "", spec })),
];

/** The references by which `usesOf` finds an image pinned, named or needed by a rollback, each with its service. */
export const imageReferences = (
  services: readonly Service[],
  tasks: readonly Task[],
  released: readonly ServiceSpec[],
): ResourceUse[] =>
  [
    ...currentSpecs(services, tasks),
    ...released.map((spec) => ({ service: nameOf({ spec }), spec: spec.task })),
  ].flatMap(({ service, spec }) =>
    referencesOf(spec).map((reference) => ({ reference, service, isPinned: isPinned(spec) })),
  );

export function usesOf(
  images: readonly { id: string; names: readonly string[] }[],
  services: readonly Service[],
  tasks: readonly Task[],
  released: readonly ServiceSpec[] = [],
): ImageUses {
  const current = currentSpecs(services, tasks).map(({ spec }) => spec);
  const matching = (specs: readonly (TaskSpec | undefined)[]) => {
    const references = new Set(specs.flatMap(referencesOf));
    return images
      .filter(({ id, names }) => [id, ...names].some((reference) => references.has(reference)))
      .map(({ id }) => id);
  };
  const ended = tasks.filter(isOver).map(({ spec }) => spec);
  return {
    pinned: matching(current.filter(isPinned)),
    named: matching(current.filter((spec) => !isPinned(spec))),
    former: matching(ended.filter(isPinned)),
    rollback: matching([
      ...services.filter((service) => !isJob(service)).map(({ previousSpec }) => previousSpec?.task),
      ...released.map(({ task }) => task),
    ]),
  };
}

/** The images of the services and of their rollbacks that may be impossible to pull, each with a task that would use it. */
export const unpullableImages = (services: readonly Service[]) =>
  services.flatMap((service) =>
    [...specsInUse(service), service.previousSpec].flatMap((spec) => {
      if (!spec?.task || !isPinned(spec.task)) return [];
      const task = create(TaskSchema, { serviceId: service.id, serviceAnnotations: spec.annotations, spec: spec.task });
      return referencesOf(spec.task).map((reference) => ({ service, task, reference }));
    }),
  );

export function eligibleNodes(nodes: readonly Node[], spec: TaskSpec | undefined): Node[] {
  const constraints = constraintsOf(spec) ?? [];
  return nodes.filter((node) => node.spec?.availability === NodeSpec_Availability.ACTIVE && meets(node, constraints));
}

/**
 * The nodes that may keep a task's image without running it: the managers. A sole manager is joined by one worker, which
 * must be allowed to run the task, because an image can contain secrets.
 */
export function keepersOf({ spec }: Task, nodes: readonly Node[]): Node[] {
  const byId = (a: Node, b: Node) => a.id.localeCompare(b.id);
  const managers = nodes.filter(({ managerStatus }) => managerStatus).sort(byId);
  if (managers.length > 1 || !containerOf(spec)?.imagePin) return managers;
  const workers = eligibleNodes(nodes, spec).filter(
    (node) =>
      !node.managerStatus && node.status?.state === NodeStatus_State.READY && hasFeature(node, "image-transfer"),
  );
  return [...managers, ...workers.sort(byId).slice(0, 1)];
}

/** Finds a task that uses the image. A node may fetch an image only if it has or will get such a task, or is its keeper. */
export function entitlingTask(
  control: Pick<ControlApi, "tasks" | "incomingTasks" | "nodes" | "services">,
  nodeId: string,
  reference: string,
): Task | undefined {
  const usesIt = ({ spec }: Task) => referencesOf(spec).includes(reference);
  const assigned = control.tasks().find((task) => task.nodeId === nodeId && isOnNode(task) && usesIt(task));
  const own = assigned ?? control.incomingTasks(nodeId).find(usesIt);
  if (own) return own;
  const needed = unpullableImages(control.services()).find(
    (image) => image.reference === reference && keepersOf(image.task, control.nodes()).some(({ id }) => id === nodeId),
  );
  return needed && { ...needed.task, nodeId };
}

/** The manager on which a pinned image was built or loaded. */
export const originOf = (task: Task, reference: string): string | undefined =>
  containerOf(task.spec)?.imagePin?.variants.find(({ id }) => id === reference)?.nodeId;

const hadContainer = ({ status }: Task): boolean =>
  status?.runtimeStatus.case === "container" && status.runtimeStatus.value.containerId !== "";

/** Limits the number of nodes that are queried in vain for an image that no node has. */
const MAX_CANDIDATES = 32;

/**
 * Returns the nodes to query for a task's image, the most likely first. An ID or digest can be verified, so any node
 * may send the image. A tag cannot, so only managers are trusted with it. If other nodes run or ran the service, the
 * manager must be one of them, because its copy could otherwise be a different release.
 */
export function candidatesFor(task: Task, reference: string, nodes: readonly Node[], tasks: readonly Task[]): Node[] {
  const isVerifiable = isImmutable(reference);
  const users = tasks.filter(
    (other) =>
      stateOf(other) >= TaskState.READY &&
      (isVerifiable || other.serviceId === task.serviceId) &&
      referencesOf(other.spec).includes(reference),
  );
  const byId = new Map(nodes.map((node) => [node.id, node]));
  const tiers = [
    users.filter(isOnNode).map(({ nodeId }) => nodeId),
    users.filter(hadContainer).map(({ nodeId }) => nodeId),
    nodes.filter(({ managerStatus }) => managerStatus).map(({ id }) => id),
  ];
  const [running = [], former = [], managers = []] = tiers;
  const ids = isVerifiable
    ? [originOf(task, reference) ?? "", ...running, ...managers, ...former, ...byId.keys()]
    : tiers.find((tier) => tier.some((id) => id !== task.nodeId));
  return [...new Set(ids)]
    .flatMap((id) => byId.get(id) ?? [])
    .filter(({ id, status }) => id !== task.nodeId && status?.state !== NodeStatus_State.DOWN)
    .filter((node) => hasFeature(node, "image-transfer"))
    .filter(({ managerStatus }) => isVerifiable || managerStatus)
    .slice(0, MAX_CANDIDATES);
}

/** Creates tasks, and determines whether a task still matches its service's spec. */
import { create, equals } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import {
  type Cluster,
  EndpointSchema,
  type Node,
  type Service,
  type Task,
  TaskSchema,
} from "#proto/docker/swarmkit/objects_pb.js";
import { EndpointSpecSchema, TaskSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { type Annotations, AnnotationsSchema, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { sameList } from "../../../../../base/collections/list.ts";
import { memoize, memoizeLast } from "../../../../../base/collections/memo.ts";
import { swarmId } from "../../../../../base/id.ts";
import { hasFeature } from "../../../../specs/features.ts";
import { hasPolicyLabels, policyRevision } from "../../../../policy/specs.ts";
import { attachmentConfigs, hasIngressPort } from "../../allocator/plan.ts";
import { keptVolumesOf } from "../../records/pinned.ts";
import { durationMs, timestampMs, UPDATE_MONITOR_MS } from "../../../common/defaults.ts";
import { constraintsOf, meets } from "../../records/constraints.ts";
import { byAge, createdAt, hasStarted, isOver, slotOf, stateOf } from "../../../common/tasks.ts";
import { canonicalTaskSpec } from "../../records/canonical-spec.ts";
import { isUpdateUnderWay, updatesStartFirst } from "../../records/update-status.ts";
import { taskLabelsKey } from "../../../../../base/labels/values.ts";
import { noEndpoint, portKeys, isSameEndpointSpec } from "../../records/revision.ts";

/** Caps the monitor period of a drain or rebalance: an operator is waiting, and a node's pinned tasks may be down. */
const MAX_MOVE_MONITOR_MS = 30_000;

export interface NewTask {
  readonly service: Service;
  /** 0 in global mode. */
  readonly slot: bigint;
  readonly nodeId: string;
  readonly desiredState: TaskState;
}

interface Context {
  readonly cluster: Cluster | undefined;
  readonly wall: number;
}

/**
 * `before` are the slot's earlier tasks. The new task's creation time is later than theirs even if a clock was set back
 * or another manager's is ahead, because the tasks of a slot are ordered by it.
 */
export function newTask(
  { service, slot, nodeId, desiredState }: NewTask,
  before: readonly Task[],
  { cluster, wall }: Context,
): Task {
  const spec = service.spec;
  const logDriver = spec?.task?.logDriver ?? cluster?.spec?.taskDefaults?.logDriver;
  const endpointSpec = spec?.endpoint;
  // A rollback's tasks are recognized by their age, and the leader that began it may have had a faster clock.
  const earliest = isUpdateUnderWay(service) ? Math.max(wall, timestampMs(service.updateStatus?.startedAt)) : wall;
  return create(TaskSchema, {
    id: swarmId(),
    serviceId: service.id,
    slot,
    nodeId,
    desiredState,
    startFirst: updatesStartFirst(service),
    spec: spec?.task ?? {},
    specVersion: service.specVersion ?? {},
    annotations: {},
    keptVolumes: keptVolumesOf(service).filter((volume) => volume.slot === slot),
    serviceAnnotations: spec?.annotations ?? {},
    meta: {
      createdAt: timestampFromMs(before.reduce((at, task) => Math.max(at, Math.floor(createdAt(task)) + 1), earliest)),
    },
    status: { state: TaskState.NEW, timestamp: timestampFromMs(wall), message: "created" },
    endpoint: create(EndpointSchema, endpointSpec ? { spec: endpointSpec } : {}),
    ...(logDriver ? { logDriver } : {}),
    ...(service.jobStatus?.jobIteration ? { jobIteration: service.jobStatus.jobIteration } : {}),
  });
}

/** How long a replacement must stay up before its move counts as a success. */
export const moveMonitorMs = (service: Service | undefined): number =>
  Math.min(durationMs(service?.spec?.update?.monitor, UPDATE_MONITOR_MS), MAX_MOVE_MONITOR_MS);

/**
 * Whether the task's spec is equivalent to the service's. An explicit default equals an omitted one, so clients that
 * send back the whole spec (such as Docker's Python SDK when scaling) cause no update. New registry credentials do not
 * restart a task, and neither does a new placement that its node satisfies.
 *
 * It is cached, because at every step an update checks all tasks that it has not reached.
 */
const isSameWork = memoizeLast((task: Task, spec: Service["spec"], node: Node | undefined): boolean => {
  const desired = spec?.task ?? create(TaskSpecSchema);
  const has = task.spec ?? create(TaskSpecSchema);
  if (equals(TaskSpecSchema, desired, has)) return true;
  const mode = spec?.mode ?? { case: undefined };
  const desiredSpec = canonicalTaskSpec(desired, mode);
  const actualSpec = canonicalTaskSpec(has, mode);
  if (desiredSpec.runtime.case === "container" && actualSpec.runtime.case === "container" && hasItsImage(task)) {
    desiredSpec.runtime.value.pullOptions = actualSpec.runtime.value.pullOptions;
  }
  const constraints = constraintsOf(desired);
  if (node && constraints && meets(node, constraints)) desiredSpec.placement = actualSpec.placement;
  return equals(TaskSpecSchema, desiredSpec, actualSpec);
});

function hasItsImage({ status }: Task): boolean {
  return status !== undefined && status.state >= TaskState.READY && status.state <= TaskState.RUNNING;
}

const labelsKey = memoize(({ labels }: Annotations) => taskLabelsKey(labels));
const noLabels = create(AnnotationsSchema);

const hasSameLabels = ({ spec }: Service, { serviceAnnotations }: Task): boolean =>
  labelsKey(spec?.annotations ?? noLabels) === labelsKey(serviceAnnotations ?? noLabels);

/** Undefined until the allocator has processed the service's current spec. */
const endpointOf = memoize(({ spec, endpoint }: Service) =>
  equals(EndpointSpecSchema, spec?.endpoint ?? noEndpoint, endpoint?.spec ?? noEndpoint) ? endpoint : undefined,
);

/**
 * Whether a task has its service's networks, virtual IPs and ports. The spec is not enough: the task got the
 * allocations that the service had at the time, and a rollback cannot always restore them.
 */
function hasSameEndpoint(service: Service, task: Task): boolean {
  if (stateOf(task) < TaskState.PENDING || isOver(task)) return true;
  const networks = attachmentConfigs(service).map(({ target }) => target);
  const attached = task.networks.slice(hasIngressPort(service) ? 1 : 0).map(({ network }) => network?.id);
  if (!sameList(networks, attached)) return false;
  const desired = endpointOf(service);
  const has = task.endpoint;
  if (!desired || !has || desired === has) return true;
  return (
    (desired.spec ?? noEndpoint).mode === (has.spec ?? noEndpoint).mode &&
    sameList(portKeys(desired), portKeys(has)) &&
    !desired.virtualIps.some((a) => has.virtualIps.some((b) => a.networkId === b.networkId && a.addr !== b.addr))
  );
}

/** Policy labels change in the task itself, without a replacement. */
export const hasOutdatedPolicy = (task: Task, { spec }: Service): boolean =>
  !isOver(task) && policyRevision(task.serviceAnnotations) !== policyRevision(spec?.annotations);

/** Whether the task differs from its service's current spec. `node` is the task's node. */
export function isDirty(service: Service, task: Task, node: Node | undefined): boolean {
  if (!hasSameEndpoint(service, task)) return true;
  if (node && hasPolicyLabels(service.spec?.annotations?.labels) && !hasFeature(node, "network-policy")) return true;
  if (task.specVersion && isOfVersion(service, task) && !task.keptVersion) return false;
  if (!isSameWork(task, service.spec, node)) return true;
  if (!hasSameLabels(service, task)) return true;
  return task.endpoint !== undefined && !isSameEndpointSpec(service.spec?.endpoint, task.endpoint.spec);
}

export const isOfVersion = (service: Service, task: Task): boolean =>
  task.specVersion?.index === service.specVersion?.index;

/**
 * Backdates `task` to just before `other`. Clients take a slot's newest task for its state, so a task that is
 * only a history entry must not be the newest.
 */
export function datedBefore(other: Task, task: Task): Task {
  return { ...task, meta: task.meta && { ...task.meta, createdAt: timestampFromMs(Math.floor(createdAt(other)) - 1) } };
}

/** Groups a service's tasks by slot (by node in global mode), oldest first. */
export function tasksBySlot(tasks: readonly Task[]): Map<string, Task[]> {
  const slots = Map.groupBy(tasks, slotOf);
  for (const slot of slots.values()) if (slot.length > 1) slot.sort(byAge);
  return slots;
}

/** The newest of a slot's tasks that was started on a node. */
export const lastStarted = (slot: readonly Task[]): Task | undefined => slot.filter(hasStarted).sort(byAge).at(-1);

/** A model of the slot's next task, to examine its image or mounts. It is never stored. */
export const nextTaskOf = (service: Service, slot: bigint, nodeId = ""): Task =>
  newTask({ service, slot, nodeId, desiredState: TaskState.READY }, [], { cluster: undefined, wall: 0 });

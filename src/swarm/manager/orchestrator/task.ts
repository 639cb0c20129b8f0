/** Making tasks, and telling whether one still is what its service asks for. */
import { create, equals } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import {
  type Cluster,
  type Endpoint,
  EndpointSchema,
  type Node,
  type Service,
  type Task,
  TaskSchema,
} from "#proto/docker/swarmkit/objects_pb.js";
import { EndpointSpecSchema, TaskSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { TaskState, UpdateConfig_UpdateOrder, UpdateStatus_UpdateState } from "#proto/docker/swarmkit/types_pb.js";
import { swarmId } from "../../../base/id.ts";
import { sameList } from "../../../base/collections/list.ts";
import { memoize } from "../../../base/collections/memo.ts";
import { publishLabels } from "../../../base/net/publish-labels.ts";
import { taskWithDefaults } from "../../defaults.ts";
import { serviceOptions } from "../../labels.ts";
import { attachmentConfigs, hasIngressPort } from "../allocator/plan.ts";
import { timestampMs } from "../defaults.ts";
import { constraintsOf, meets } from "../scheduler/constraints.ts";
import { isOver, stateOf } from "../tasks.ts";

export interface NewTask {
  readonly service: Service;
  /** 0 in global mode. */
  readonly slot: bigint;
  readonly nodeId: string;
  readonly desiredState: TaskState;
}

/**
 * `before`: the tasks that had its place. It counts as younger than they are, also when a clock was set back, or another
 * manager's is ahead: which task of a place is the last one is told by age.
 */
export function newTask(
  { service, slot, nodeId, desiredState }: NewTask,
  before: readonly Task[],
  { cluster, wall }: { readonly cluster: Cluster | undefined; readonly wall: number },
): Task {
  const spec = service.spec;
  const logDriver = spec?.task?.logDriver ?? cluster?.spec?.taskDefaults?.logDriver;
  const endpointSpec = spec?.endpoint;
  const isRollback = service.updateStatus?.state === UpdateStatus_UpdateState.ROLLBACK_STARTED;
  return create(TaskSchema, {
    id: swarmId(),
    serviceId: service.id,
    slot,
    nodeId,
    desiredState,
    startFirst: (isRollback ? spec?.rollback : spec?.update)?.order === UpdateConfig_UpdateOrder.START_FIRST,
    spec: spec?.task ?? {},
    specVersion: service.specVersion ?? {},
    annotations: {},
    serviceAnnotations: spec?.annotations ?? {},
    meta: {
      createdAt: timestampFromMs(before.reduce((at, task) => Math.max(at, Math.floor(createdAt(task)) + 1), wall)),
    },
    status: { state: TaskState.NEW, timestamp: timestampFromMs(wall), message: "created" },
    endpoint: create(EndpointSchema, endpointSpec ? { spec: endpointSpec } : {}),
    ...(logDriver ? { logDriver } : {}),
    ...(service.jobStatus?.jobIteration ? { jobIteration: service.jobStatus.jobIteration } : {}),
  });
}

/**
 * True when the task's spec asks for the same as the service's. A default that is said is the same as one that is not:
 * clients that send back the whole spec as they were shown it (Docker's SDK for Python, to scale) change nothing by it.
 * Fresh credentials of a registry are nothing to start a task anew for, nor is another placement that its node fits.
 */
function isSameWork({ spec }: Service, task: Task, node: Node | undefined): boolean {
  const wanted = spec?.task ?? create(TaskSpecSchema);
  const has = task.spec ?? create(TaskSpecSchema);
  if (equals(TaskSpecSchema, wanted, has)) return true;
  const mode = spec?.mode ?? { case: undefined };
  const [a, b] = [taskWithDefaults(wanted, mode), taskWithDefaults(has, mode)];
  if (a.runtime.case === "container" && b.runtime.case === "container" && hasItsImage(task)) {
    a.runtime.value.pullOptions = b.runtime.value.pullOptions;
  }
  const constraints = constraintsOf(wanted);
  if (node && constraints && meets(node, constraints)) a.placement = b.placement;
  return equals(TaskSpecSchema, a, b);
}

/** The last answer for each task: an update asks about all that it has not reached, at each of its steps. */
const compared = new WeakMap<Task, { spec: Service["spec"]; node: Node | undefined; isSame: boolean }>();

function isKnownSameWork(service: Service, task: Task, node: Node | undefined): boolean {
  const last = compared.get(task);
  if (last && last.spec === service.spec && last.node === node) return last.isSame;
  const isSame = isSameWork(service, task, node);
  compared.set(task, { spec: service.spec, node, isSame });
  return isSame;
}

function hasItsImage({ status }: Task): boolean {
  return status !== undefined && status.state >= TaskState.READY && status.state <= TaskState.RUNNING;
}

/** Labels of a service concern its tasks no further than that some say how their ports are published. */
function hasSameLabels({ spec }: Service, { serviceAnnotations }: Task): boolean {
  const relevant = (labels: Record<string, string> = {}) =>
    JSON.stringify([publishLabels(labels), serviceOptions(labels).masquerade]);
  return relevant(spec?.annotations?.labels) === relevant(serviceAnnotations?.labels);
}

const noEndpoint = create(EndpointSpecSchema);

/** Undefined until the allocator has seen the service's present spec. */
const endpointOf = memoize(({ spec, endpoint }: Service) =>
  equals(EndpointSpecSchema, spec?.endpoint ?? noEndpoint, endpoint?.spec ?? noEndpoint) ? endpoint : undefined,
);

/**
 * Whether a task has the networks, virtual IPs and ports of its service. Its spec does not tell: it was given those that the
 * service had at that time, and a service that goes back to a former spec does not get its former addresses.
 */
function hasSameEndpoint(service: Service, task: Task): boolean {
  if (stateOf(task) < TaskState.PENDING || isOver(task)) return true;
  const networks = attachmentConfigs(service).map(({ target }) => target);
  const attached = task.networks.slice(hasIngressPort(service) ? 1 : 0).map(({ network }) => network?.id);
  if (!sameList(networks, attached)) return false;
  const [wanted, has] = [endpointOf(service), task.endpoint];
  if (!wanted || !has || wanted === has) return true;
  return (
    (wanted.spec ?? noEndpoint).mode === (has.spec ?? noEndpoint).mode &&
    sameList(portsOf(wanted), portsOf(has)) &&
    !wanted.virtualIps.some((a) => has.virtualIps.some((b) => a.networkId === b.networkId && a.addr !== b.addr))
  );
}

const portsOf = ({ ports }: Endpoint): number[] =>
  ports.flatMap(({ protocol, targetPort, publishedPort, publishMode }) => [
    protocol,
    targetPort,
    publishedPort,
    publishMode,
  ]);

/** True when the task is not what its service asks for now. `node`: where it is. */
export function isDirty(service: Service, task: Task, node: Node | undefined): boolean {
  if (!hasSameEndpoint(service, task)) return true;
  if (service.specVersion && task.specVersion && service.specVersion.index === task.specVersion.index) return false;
  if (!isKnownSameWork(service, task, node)) return true;
  if (!hasSameLabels(service, task)) return true;
  return (
    task.endpoint !== undefined &&
    !equals(EndpointSpecSchema, service.spec?.endpoint ?? noEndpoint, task.endpoint.spec ?? noEndpoint)
  );
}

export const createdAt = (task: Task) => timestampMs(task.meta?.createdAt);

/** Oldest first. */
export const byAge = (a: Task, b: Task) => createdAt(a) - createdAt(b) || (a.id < b.id ? -1 : 1);

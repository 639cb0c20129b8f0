/** Converts swarm objects into watch rows. Pure. */
import type { Network, Node, Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability } from "#proto/docker/swarmkit/specs_pb.js";
import {
  NodeRole,
  NodeStatus_State,
  type PortConfig,
  PortConfig_Protocol,
  PortConfig_PublishMode,
  RaftMemberStatus_Reachability,
  TaskState,
  UpdateStatus_UpdateState,
} from "#proto/docker/swarmkit/types_pb.js";
import { failuresOf, troubledTasks } from "../../swarm/status/failures.ts";
import { containerOf } from "../../swarm/specs/image-pin.ts";
import { isDirty, tasksBySlot } from "../../swarm/manager/deciding/plan/tasks/task.ts";
import { isOver, isDesiredRunning, stateOf, isJob, isLost, isSkeinNode } from "../../swarm/manager/common/tasks.ts";
import { serviceStatuses, taskError } from "../../swarm/status/service-status.ts";
import type { NetworkRow, NodeRow, PortRow, ServiceRow, TaskRow } from "./types.ts";
import { hasNoReplicas } from "../../swarm/manager/deciding/jobs/record.ts";
import { canonicalTaskSpec } from "../../swarm/manager/deciding/records/canonical-spec.ts";
import { memoize } from "../../base/collections/memo.ts";
import { isSameServiceSpec } from "../../swarm/releases/restored-spec.ts";
import { STACK_LABEL } from "../../base/policy/identity.ts";
import { nameOf, nodeNameOf } from "../../swarm/status/names.ts";
import { isFinishedScript } from "../../swarm/manager/deciding/plan/tasks/one-shot.ts";
import { jobView } from "../../swarm/manager/deciding/jobs/status.ts";
import { keepsRun } from "../../swarm/manager/deciding/jobs/record.ts";
import type { JobView } from "../../swarm/manager/deciding/jobs/types.ts";
import { taskImage } from "./image-name.ts";
import { serviceVerdict } from "./verdict.ts";
import { serviceData, type VolumeRecords } from "./service-data.ts";
import { serviceWaits, withUnmetConstraints } from "./service-waits.ts";
import { exemptionOf } from "./exempt-services.ts";

const VNIS = "com.docker.network.driver.overlay.vxlanid_list";

/** Lookups of the related objects that a row refers to. */
export interface SwarmRows {
  readonly node: (id: string) => Node | undefined;
  readonly network: (id: string) => Network | undefined;
  readonly nodes: () => readonly Node[];
  readonly volumes: (serviceName: string) => VolumeRecords;
  readonly now: number;
}

const enumName = (names: Record<number, string>, value: number | undefined): string =>
  (names[value ?? 0] ?? "").toLowerCase().replaceAll("_", "-");

const msOf = (time: { seconds: bigint; nanos: number } | undefined): number =>
  time ? Number(time.seconds) * 1000 + Math.floor(time.nanos / 1e6) : 0;

const portOf = (port: PortConfig): PortRow => ({
  protocol: PortConfig_Protocol[port.protocol].toLowerCase(),
  published: port.publishedPort,
  target: port.targetPort,
  mode: port.publishMode === PortConfig_PublishMode.HOST ? "host" : "ingress",
});

const modes = {
  replicated: "replicated",
  global: "global",
  replicatedJob: "replicated job",
  globalJob: "global job",
} as const;

/**
 * The newest error among `candidates`: that of a pending task, or else of a failed one. A failure from which its slot
 * has recovered does not explain why a task is missing, and is ignored.
 */
export function newestTaskError(tasks: readonly Task[], candidates = tasks): string {
  if (candidates.length === 0) return "";
  const hasRunWell = (task: Task) => stateOf(task) >= TaskState.RUNNING && !task.status?.err;
  const sinceRecovery = new Set(
    [...tasksBySlot(tasks).values()].flatMap((slot) => slot.slice(slot.findLastIndex(hasRunWell) + 1)),
  );
  const withErrors = candidates
    .filter((task) => task.status?.err && (isDesiredRunning(task) || sinceRecovery.has(task)))
    .sort((a, b) => msOf(b.status?.timestamp) - msOf(a.status?.timestamp));
  return (withErrors.find((task) => isDesiredRunning(task) && !isOver(task)) ?? withErrors[0])?.status?.err ?? "";
}

function pinnedImagesOf({ spec, previousSpec }: Service, lookups: SwarmRows): Pick<ServiceRow, "pinnedImages"> {
  const [current = [], previous = []] = [spec, previousSpec].map((version) =>
    containerOf(version?.task)?.imagePin?.variants.map(({ id, platform, nodeId }) => ({
      id,
      platform,
      node: nodeNameOf(lookups.node(nodeId)) || nodeId,
    })),
  );
  return current.length + previous.length > 0 ? { pinnedImages: { current, previous } } : {};
}

/** Counts the slots whose script exited with status 0 and is not restarted. */
function finishedSlots(tasks: readonly Task[]): number {
  const isFinished = (task: Task | undefined) => task && task.desiredState < TaskState.REMOVE && isFinishedScript(task);
  return [...tasksBySlot(tasks).values()].filter((slot) => isFinished(slot.at(-1))).length;
}

const jobReason = ({ active, last, skipped }: JobView): string =>
  (active ?? last)?.reason || (skipped ? `a run was skipped: ${skipped.reason}` : "");

export type ServiceState = ReturnType<typeof serviceState>;

/** The part of a service's row that says whether it is healthy. */
export function serviceState(service: Service, tasks: readonly Task[], lookups: Omit<SwarmRows, "network">) {
  const nodes = [...new Set(tasks.map(({ nodeId }) => nodeId))].flatMap((id) => lookups.node(id) ?? []);
  const counts = serviceStatuses([service], tasks, nodes).get(service.id);
  const { RunningTasks: running = 0, DesiredTasks: wanted = 0, CompletedTasks = 0 } = counts ?? {};
  const mode = modes[service.spec?.mode.case ?? "replicated"];
  const job = isJob(service)
    ? jobView(service, { tasks, nodes: lookups.nodes(), moves: lookups.volumes(nameOf(service)).moves })
    : undefined;
  const data = serviceData(service, tasks, lookups);
  const troubled = troubledTasks(service, tasks);
  const isShort = mode === "replicated" && running < wanted;
  const completed = isShort ? Math.min(finishedSlots(tasks), wanted - running) : CompletedTasks;
  const failures = failuresOf(troubled, lookups.now);
  const lastFailure = failures > 0 ? newestTaskError(troubled.filter((task) => isOver(task) && task.status?.err)) : "";
  const error = running + completed < wanted ? newestTaskError(tasks, troubled) : "";
  const verdict = serviceVerdict(service, tasks, job, lookups);
  return {
    id: service.id,
    name: nameOf(service),
    mode,
    running,
    wanted,
    completed,
    failures,
    ...(lastFailure && { lastFailure }),
    why: job ? jobReason(job) : withUnmetConstraints(error, service, lookups),
    verdict,
    ...(job && { job }),
    ...data,
    ...serviceWaits(service, tasks, data.dataWait, lookups),
    update: {
      state: service.updateStatus ? enumName(UpdateStatus_UpdateState, service.updateStatus.state) : "",
      message: service.updateStatus?.message ?? "",
    },
    ...exemptionOf(service, running, verdict),
  };
}

/** Whether a rollback would change a setting, or end a restart that is under way. */
const hasEarlierSpec = memoize(({ spec, previousSpec, updateStatus }: Service): boolean => {
  if (!spec?.task || !previousSpec?.task) return false;
  const isUnderWay = [UpdateStatus_UpdateState.UPDATING, UpdateStatus_UpdateState.PAUSED].includes(
    updateStatus?.state ?? 0,
  );
  const task = canonicalTaskSpec(spec.task, spec.mode);
  const earlier = canonicalTaskSpec(previousSpec.task, previousSpec.mode);
  if (!isUnderWay) earlier.forceUpdate = task.forceUpdate;
  return !isSameServiceSpec({ ...spec, task }, { ...previousSpec, task: earlier });
});

export function serviceRow(service: Service, tasks: readonly Task[], lookups: SwarmRows): ServiceRow {
  const state = serviceState(service, tasks, lookups);
  return {
    ...state,
    stack: service.spec?.annotations?.labels[STACK_LABEL] ?? "",
    image: taskImage({ spec: service.spec?.task }),
    networks: (service.spec?.task?.networks ?? []).map(({ target }) => {
      const network = lookups.network(target);
      const vip = service.endpoint?.virtualIps.find(({ networkId }) => networkId === target)?.addr ?? "";
      return { id: target, name: (network && nameOf(network)) || target, vip: vip.split("/")[0] ?? "" };
    }),
    ports: (service.endpoint?.ports ?? []).map(portOf),
    version: Number(service.meta?.version?.index ?? 0n),
    canRollBack: hasEarlierSpec(service) && (!state.job || keepsRun(service.spec, service.previousSpec)),
    ...(hasNoReplicas(service.spec) && { isIdleJob: true }),
    updatedAt: msOf(service.meta?.updatedAt),
    ...pinnedImagesOf(service, lookups),
  };
}

export function taskRow(task: Task, service: Service | undefined, lookups: SwarmRows): TaskRow {
  const { status } = task;
  const container = status?.runtimeStatus.case === "container" ? status.runtimeStatus.value : undefined;
  const node = lookups.node(task.nodeId);
  return {
    id: task.id,
    service: task.serviceId,
    serviceName: task.serviceAnnotations?.name ?? "",
    slot: Number(task.slot),
    node: task.nodeId,
    nodeName: nodeNameOf(node) || task.nodeId,
    state: enumName(TaskState, stateOf(task)),
    desired: enumName(TaskState, task.desiredState),
    message: status?.message ?? "",
    error: taskError(task),
    exitCode: container?.exitCode ?? 0,
    since: msOf(status?.timestamp),
    created: msOf(task.meta?.createdAt),
    image: taskImage(task),
    container: container?.containerId ?? "",
    addresses: task.networks.flatMap(({ network, addresses }) =>
      network ? [{ network: nameOf(network), address: addresses[0]?.split("/")[0] ?? "" }] : [],
    ),
    ports: (status?.portStatus?.ports ?? []).map(portOf),
    current: service !== undefined && !isDirty(service, task, node),
    ...(task.jobIteration && { run: Number(task.jobIteration.index) }),
  };
}

export function nodeRow(node: Node, tasks: readonly Task[]): NodeRow {
  const { managerStatus, description } = node;
  let running = 0;
  let wanted = 0;
  let cpus = 0;
  let memory = 0;
  for (const task of tasks) {
    if (stateOf(task) === TaskState.RUNNING && !isLost(node)) running++;
    if (!isDesiredRunning(task)) continue;
    wanted++;
    const reserved = task.spec?.resources?.reservations;
    if (!reserved) continue;
    cpus += Number(reserved.nanoCpus);
    memory += Number(reserved.memoryBytes);
  }
  return {
    id: node.id,
    name: nodeNameOf(node),
    address: node.status?.addr || (managerStatus?.addr ?? "").replace(/:\d+$/, ""),
    role: managerStatus?.leader ? "leader" : managerStatus || node.role === NodeRole.MANAGER ? "manager" : "worker",
    state: enumName(NodeStatus_State, node.status?.state),
    message: node.status?.message ?? "",
    availability: enumName(NodeSpec_Availability, node.spec?.availability),
    ...(managerStatus &&
      managerStatus.reachability !== RaftMemberStatus_Reachability.UNKNOWN && {
        reachable: managerStatus.reachability === RaftMemberStatus_Reachability.REACHABLE,
      }),
    engine: description?.engine?.engineVersion ?? "",
    skein: isSkeinNode(node),
    tasks: { running, wanted },
    cpus: { reserved: cpus, total: Number(description?.resources?.nanoCpus ?? 0n) },
    memory: { reserved: memory, total: Number(description?.resources?.memoryBytes ?? 0n) },
    labels: node.spec?.annotations?.labels ?? {},
    version: Number(node.meta?.version?.index ?? 0n),
  };
}

export function networkRow(network: Network, services: readonly Service[]): NetworkRow {
  const { spec } = network;
  return {
    id: network.id,
    name: nameOf(network),
    stack: spec?.annotations?.labels[STACK_LABEL] ?? "",
    driver: network.driverState?.name ?? "",
    ingress: spec?.ingress ?? false,
    internal: spec?.internal ?? false,
    attachable: spec?.attachable ?? false,
    subnets: network.ipam?.configs.map(({ subnet }) => subnet) ?? [],
    vni: network.driverState?.options[VNIS] ?? "",
    services: services
      .filter(
        (service) =>
          service.spec?.task?.networks.some(({ target }) => target === network.id) ||
          service.endpoint?.virtualIps.some(({ networkId }) => networkId === network.id),
      )
      .map(({ id }) => id),
  };
}

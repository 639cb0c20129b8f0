/** Looks up a trace's names and addresses in the swarm's state. Pure. */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { plainIp } from "../../base/net/address.ts";
import { STACK_LABEL } from "../../base/policy/identity.ts";
import { isDesiredRunning, isOnNode, stateOf } from "../../swarm/manager/common/tasks.ts";
import { networkIdsOf } from "../../swarm/policy/specs.ts";
import { resolveTaskName } from "../../swarm/status/task-names.ts";
import type { ControlApi } from "../../swarm/types.ts";
import { newestTaskError } from "../rows/rows.ts";
import { nameOf, nodeNameOf } from "../../swarm/status/names.ts";
import { composeAdvice, isComposeService } from "../../swarm/specs/compose-services.ts";
import { listOf } from "./listeners.ts";
import { broken, type TraceVerdict } from "./types.ts";

export type SwarmDirectory = Pick<ControlApi, "services" | "service" | "tasks" | "task" | "node" | "nodes" | "network">;

/** A task's container is named SERVICE.SLOT.TASK, or SERVICE.NODE.TASK. */
const taskSuffix = /\.([a-z0-9]{25})$/;

export function shortName(swarm: SwarmDirectory | undefined, name: string): string {
  const withoutTask = name.replace(taskSuffix, "");
  if (withoutTask === name) return name;
  return withoutTask.replace(taskSuffix, (id) => `.${nodeNameOf(swarm?.node(id.slice(1))) || id.slice(1)}`);
}

export const taskLabel = (swarm: SwarmDirectory, task: Task): string =>
  `${nameOf(swarm.service(task.serviceId) ?? {}) || task.serviceAnnotations?.name}.${task.slot > 0n ? task.slot : nodeNameOf(swarm.node(task.nodeId))}`;

export const containerIdOf = ({ status }: Task): string =>
  status?.runtimeStatus.case === "container" ? status.runtimeStatus.value.containerId : "";

export const isRunning = (task: Task): boolean => stateOf(task) === TaskState.RUNNING;

const tasksOf = (swarm: SwarmDirectory, id: string) => swarm.tasks().filter(({ serviceId }) => serviceId === id);

/** Finds a service by ID or name. The name without the stack's prefix is accepted too, if it is unambiguous. */
export function serviceNamed(swarm: SwarmDirectory, name: string): Service | undefined {
  const all = swarm.services();
  const inStacks = all.filter(
    (service) => nameOf(service) === `${service.spec?.annotations?.labels[STACK_LABEL]}_${name}`,
  );
  return (
    all.find((service) => service.id === name || nameOf(service) === name) ??
    (inStacks.length === 1 ? inStacks[0] : undefined)
  );
}

/** The tasks for SERVICE.SLOT, SERVICE.NODE, SERVICE.any, a task's full name or its ID, best first. */
export function tasksNamed(
  swarm: SwarmDirectory,
  name: string,
): { service: Service; tasks: readonly Task[] } | undefined {
  const task = swarm.task(taskSuffix.exec(name)?.[1] ?? name);
  const service = task && swarm.service(task.serviceId);
  if (task && service) return { service, tasks: [task] };
  const resolved = resolveTaskName(name, {
    serviceNamed: (serviceName) => serviceNamed(swarm, serviceName),
    tasksOf: (id) => tasksOf(swarm, id),
    node: (id) => swarm.node(id),
  });
  // Anything else, such as SERVICE.NETWORK, may be a DNS name.
  return resolved && (resolved.tasks.length > 0 || /^(?:\d+|any)$/.test(resolved.selector)) ? resolved : undefined;
}

export const addressOn = (task: Task, networkId: string): string | undefined =>
  task.networks.find(({ network }) => network?.id === networkId)?.addresses.map(plainIp)[0];

/** The node of the task or attached container that has this address. */
export const nodeIdAt = (swarm: SwarmDirectory, networkId: string, address: string): string | undefined =>
  swarm.tasks().find((task) => isOnNode(task) && addressOn(task, networkId) === address)?.nodeId;

/** The services that a DNS name stands for on some network. */
export function servicesCalled(swarm: SwarmDirectory, text: string): Service[] {
  const [name = ""] = text
    .toLowerCase()
    .replace(/^tasks\./, "")
    .split(".");
  const isDomain = text.replace(/^tasks\./, "").includes(".");
  return swarm.services().filter((service) => {
    const { spec } = service;
    const attachments = spec?.task?.networks.length ? spec.task.networks : (spec?.networks ?? []);
    const names = [nameOf(service), ...attachments.flatMap(({ aliases }) => aliases)];
    const suffixes = networkNamesOf(swarm, service).map((network) => `.${network.toLowerCase()}`);
    return (
      names.some((candidate) => candidate.toLowerCase() === name) &&
      (!isDomain || suffixes.some((suffix) => text.toLowerCase().endsWith(suffix)))
    );
  });
}

export const networkNamesOf = (swarm: SwarmDirectory, service: Service): string[] =>
  networkIdsOf(service.spec).map((id) => nameOf(swarm.network(id) ?? {}) || id);

/** Explains why a service has no task that receives connections. `only` limits the explanation to the given tasks. */
export function noTask(
  swarm: SwarmDirectory,
  service: Service,
  label = nameOf(service),
  only?: readonly Task[],
): TraceVerdict {
  const tasks = only ?? tasksOf(swarm, service.id);
  const name = nameOf(service);
  const wanted = tasks.filter(isDesiredRunning);
  const problem = `${label} has no healthy task`;
  const mode = service.spec?.mode;
  if (mode?.case === "replicated" && mode.value.replicas === 0n) {
    const remedy = isComposeService(service)
      ? composeAdvice("set `deploy.replicas`")
      : `run \`docker service scale ${name}=1\``;
    return broken("no-task", `${problem}, because it is scaled to 0`, remedy);
  }
  const running = wanted.filter(isRunning);
  if (running.length > 0) {
    const hosts = listOf(running.map(({ nodeId }) => nodeNameOf(swarm.node(nodeId))));
    const why = `${problem} that the source's host knows of, although it runs on ${hosts}`;
    return broken(
      "no-task",
      why,
      "check with `skein show gossip` that port 7946 (TCP and UDP) is open between the hosts",
    );
  }
  const states = wanted.map((task) => {
    const state = stateOf(task) === TaskState.READY ? "about to start" : TaskState[stateOf(task)].toLowerCase();
    const isChecking = stateOf(task) === TaskState.STARTING && containerIdOf(task) !== "";
    return `${taskLabel(swarm, task)} is ${state}${isChecking ? " and has not passed its health check" : ""}`;
  });
  const pending = wanted.find((task) => stateOf(task) <= TaskState.PENDING)?.status?.message ?? "";
  const error = newestTaskError(tasks);
  const isPast = error !== "" && !wanted.some(({ status }) => status?.err === error);
  const reason = isPast ? `last failure: ${error}` : error || pending;
  const details = states.length > 0 ? `: ${listOf(states)}` : ": none is meant to run";
  return broken(
    "no-task",
    `${problem}${details}${reason === "" ? "" : ` (${reason})`}`,
    `see \`docker service ps --no-trunc ${name}\``,
  );
}

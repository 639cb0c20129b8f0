/** Finds the namespaces that a trace starts from, and containers by name on any node. */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { notFound } from "../../base/errors.ts";
import { HOST_PLACE, type TracedContainer } from "../../network/trace/protocol.ts";
import { nameOf } from "../../swarm/status/names.ts";
import type { TraceNode } from "./agents.ts";
import { containerIdOf, isRunning, noTask, serviceNamed, shortName, taskLabel, tasksNamed } from "./directory.ts";
import type { TraceScope, TraceSource } from "./scope.ts";
import { queryNodes } from "../../engine/swarm/node-query.ts";

/** The source name that stands for a client outside the swarm, unless a service or container has that name. */
export const OUTSIDE = "outside";
const SHORT_ID_LENGTH = 12;

export async function findContainer(
  { swarm, nodes, signal }: TraceScope,
  name: string,
): Promise<{ node: TraceNode; container: TracedContainer } | undefined> {
  const locate = async (node: TraceNode) => {
    const { container } = (await node.agent?.locate({ name }, signal).catch(() => undefined)) ?? {};
    // Reject a match by a short ID prefix, because a name such as "db" may be the start of any container's ID.
    return container && (container.name === name || name.length >= SHORT_ID_LENGTH) ? [{ node, container }] : [];
  };
  const [own] = await locate(nodes.self);
  if (own?.container.isRunning) return own;
  const others = swarm?.nodes().filter(({ id }) => id !== nodes.self.id) ?? [];
  const outcomes = await queryNodes(others, ({ id }) => locate(nodes.byId(id)));
  const found = outcomes.flatMap((outcome) => ("value" in outcome ? outcome.value : []));
  return found.find(({ container }) => container.isRunning) ?? own ?? found[0];
}

/** Resolves a container, task, service or node. A service yields one source per node, and `OUTSIDE` yields none. */
export async function findSources(scope: TraceScope, ref: string): Promise<TraceSource[]> {
  const { swarm, nodes, signal } = scope;
  const ofContainer = (node: TraceNode, { name, place, isRunning }: TracedContainer): TraceSource[] => {
    if (!isRunning) throw notFound(`container ${ref} is not running, so it has no network`);
    const service = swarm && tasksNamed(swarm, name)?.tasks.find((task) => containerIdOf(task) === place)?.serviceId;
    return [{ node, name: shortName(swarm, name), place, service }];
  };
  const locate = async (name: string) => (await nodes.self.agent?.locate({ name }, signal))?.container;
  const local = await locate(ref).catch((error) =>
    swarm && serviceNamed(swarm, ref) ? undefined : Promise.reject(error),
  );
  if (local?.name === ref) return ofContainer(nodes.self, local);

  if (swarm) {
    const ofTask = (task: Task): TraceSource => ({
      node: nodes.byId(task.nodeId),
      name: taskLabel(swarm, task),
      place: containerIdOf(task),
      service: task.serviceId,
    });
    const service = serviceNamed(swarm, ref);
    const named = tasksNamed(swarm, service ? `${nameOf(service)}.any` : ref);
    if (named) {
      // Include starting tasks, because a health check often fails on the very connection that is being traced.
      const starting = swarm.tasks().filter((task) => service && task.serviceId === service.id);
      const usable = [...named.tasks, ...starting].filter((task) => isRunning(task) || isStarted(task)).map(ofTask);
      const perNode = usable.filter((source, at) => usable.findIndex(({ node }) => node === source.node) === at);
      if (perNode.length > 0) return service ? perNode : perNode.slice(0, 1);
      throw notFound(noTask(swarm, named.service, ref, service ? undefined : named.tasks).sentence);
    }
  } else {
    const task = await locate(scope.localTask(ref) ?? "");
    if (task) return ofContainer(nodes.self, task);
  }
  if (local) return ofContainer(nodes.self, local);
  if (ref === OUTSIDE) return [];
  const node = nodeNamed(scope, ref);
  if (node) return [{ node, name: node.name, place: HOST_PLACE }];
  const remote = await findContainer(scope, ref);
  if (remote) return ofContainer(remote.node, remote.container);
  const hint = swarm
    ? "and no service, task or node has that name"
    : "on this host; only a manager can start a trace on another node";
  throw notFound(`No such container: ${ref}${swarm ? "," : ""} ${hint}`);
}

const isStarted = (task: Task) => task.status?.state === TaskState.STARTING && containerIdOf(task) !== "";

export function nodeNamed({ swarm, nodes }: TraceScope, name: string): TraceNode | undefined {
  if (name === nodes.self.name) return nodes.self;
  const members = swarm?.nodes() ?? [];
  // Match host names last, because a node chooses its own and could take another node's name.
  const node =
    members.find((member) => [member.id, nameOf(member), member.status?.addr].includes(name)) ??
    members.find(({ description }) => description?.hostname === name);
  return node && nodes.byId(node.id);
}

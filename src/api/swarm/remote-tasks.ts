/**
 * On a manager, `docker exec`, `logs`, `top`, `stats` and `inspect` accept `SERVICE.SLOT`, `SERVICE.NODE` and
 * `SERVICE.any`, and reach the task on whichever node it runs. A local container of the same name takes precedence, and
 * no other route is forwarded, except those of `skein forward`.
 */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { isObject } from "../../base/collections/object.ts";
import { hijackConnection } from "../../base/engine-client.ts";
import { notFound, SkeinError, unavailable } from "../../base/errors.ts";
import { controlIfAny } from "../../swarm/optional-control.ts";
import type { Engine } from "../../engine/types.ts";
import { isLost, stateOf, isSkeinNode } from "../../swarm/manager/common/tasks.ts";
import { resolveTaskName } from "../../swarm/status/task-names.ts";
import { hasFeature } from "../../swarm/specs/features.ts";
import { taskContainerName } from "../../swarm/specs/templates.ts";
import type { ControlApi } from "../../swarm/types.ts";
import { joinedReply } from "../forward.ts";
import { json, type Reply } from "../http/reply.ts";
import type { ApiRequest } from "../http/request.ts";
import type { ApiRoute } from "../http/router.ts";
import { clientTunnel } from "./client-tunnels.ts";
import { nodeName } from "./lookup.ts";
import { caughtUp } from "./read-barrier.ts";
import { type RelayTarget, relayHijack, relayJson, relayStream } from "./relay.ts";
import { tunnelTo } from "../../engine/swarm/node-query.ts";

/** How many IDs of remote containers or execs are cached. Clients use the ID from a response in later requests. */
const MAX_REMEMBERED = 2_000;
const CATCH_UP_MS = 1_000;

const containerRoute = /^(?:GET \/containers\/:name\*\/(json|logs|top|stats)|POST \/containers\/:name\*\/(exec))$/;
const FORWARD_ROUTE = "/skein/v1/containers/:name/forward";
const execRoute = /^\/exec\/:id\/(start|resize|json)$/;

class Remembered<T> {
  readonly #entries = new Map<string, T>();

  get(id: string): T | undefined {
    const value = this.#entries.get(id);
    if (value !== undefined) this.set(id, value);
    return value;
  }

  set(id: string, value: T): void {
    this.#entries.delete(id);
    this.#entries.set(id, value);
    const [oldest] = this.#entries.keys();
    if (oldest !== undefined && this.#entries.size > MAX_REMEMBERED) this.#entries.delete(oldest);
  }
}

/**
 * Returns the ID in a node's response. The client sends its next request to that ID, so a node must not be able to
 * name anything but its own task. Go clients match keys without regard to case.
 */
function claimedId(reply: Reply, task: Task, isTaken: (id: string) => boolean): string {
  const fields = reply.kind === "json" && isObject(reply.value) ? Object.entries(reply.value) : [];
  const [id, ...others] = fields.filter(([key]) => /^id$/i.test(key)).map(([, value]) => value);
  if (typeof id === "string" && /^[a-f0-9]{64}$/.test(id) && others.length === 0 && !isTaken(id)) return id;
  throw unavailable(`the node of task ${taskContainerName(task)} reported an ID that is invalid or already in use`);
}

const bodyOf = (request: ApiRequest): Promise<unknown> => request.json((value) => value);

function targetOf(control: Pick<ControlApi, "node" | "connect">, task: Task, path: string): RelayTarget {
  const node = control.node(task.nodeId);
  const name = node ? nodeName(node) : task.nodeId;
  const where = `task ${taskContainerName(task)} is on node ${name}`;
  if (!node || isLost(node)) throw unavailable(`${where}, which is down`);
  if (!isSkeinNode(node)) throw unavailable(`${where}, which runs Docker: run the command on that node`);
  return { node: tunnelTo(control, node), path };
}

function relayPort(control: ControlApi, task: Task, request: ApiRequest): Promise<Reply> {
  const container = taskContainerName(task);
  const tunnels = {
    node: (id: string) => control.node(id),
    connect: (id: string, signal: AbortSignal) => clientTunnel(control, id, signal),
  };
  const target = targetOf(tunnels, task, FORWARD_ROUTE.replace(":name", encodeURIComponent(container)));
  const node = control.node(task.nodeId);
  if (node && !hasFeature(node, "port-forward"))
    throw unavailable(`task ${container} is on node ${nodeName(node)}, which runs an older version of Skein`);
  if (request.method === "GET") return relayJson(target, request);
  const path = `${target.path}?${request.query.raw}`;
  return joinedReply(request, () => hijackConnection(target.node, { method: "POST", path, signal: request.signal }));
}

/** Returns undefined if `name` is not a task name. Stopped tasks are found too, because they still have logs. */
function findTask(control: ControlApi, name: string): Task | undefined {
  const resolved = resolveTaskName(name, {
    serviceNamed: (service) => control.named("service", service),
    tasksOf: (serviceId) => control.tasks().filter((task) => task.serviceId === serviceId),
    node: (id) => control.node(id),
  });
  if (!resolved) return undefined;
  const task = resolved.tasks.find(
    (candidate) => stateOf(candidate) >= TaskState.STARTING && candidate.status?.runtimeStatus.case === "container",
  );
  if (task) return task;
  const service = resolved.service.spec?.annotations?.name;
  throw new SkeinError("notFound", `No such container: ${name}`, {
    hint: `service ${service} has no such task; see docker service ps ${service}`,
  });
}

export function withRemoteTasks(engine: Engine, routes: readonly ApiRoute[]): ApiRoute[] {
  const containers = new Remembered<Task>();
  const execs = new Remembered<{ readonly task: Task; isLost: boolean }>();

  const isLocal = (name: string): boolean => {
    try {
      engine.containers.resolve(name);
      return true;
    } catch {
      return false;
    }
  };

  const record = (control: ControlApi, task: Task, verb: string, details: Record<string, string>) => {
    const node = control.node(task.nodeId);
    const attributes = {
      name: task.serviceAnnotations?.name ?? "",
      task: taskContainerName(task),
      node: node ? nodeName(node) : task.nodeId,
      ...details,
    };
    engine.events.emit({ type: "service", action: `task_${verb}`, id: task.serviceId, attributes });
  };

  async function forContainer(route: ApiRoute, verb: string, request: ApiRequest): Promise<Reply> {
    const name = request.params.name ?? "";
    const known = containers.get(name);
    const control = (known || name.includes(".")) && !isLocal(name) ? controlIfAny(engine.swarm) : undefined;
    if (control && !known) await caughtUp(engine.swarm, request.signal, CATCH_UP_MS).catch(() => {});
    const task = control && (known ?? findTask(control, name));
    if (!control || !task) return route.handle(request);
    const container = taskContainerName(task);
    const body = verb === "exec" ? await bodyOf(request) : undefined;
    let reply: Reply;
    if (isLocal(container)) reply = await route.handle(request.with({ name: container }, body));
    else {
      const target = targetOf(control, task, `/containers/${encodeURIComponent(container)}/${verb}`);
      const isStream = verb === "logs" || verb === "stats";
      reply = await (isStream ? relayStream(target, request) : relayJson(target, request, body));
      const isTaken = (id: string) => isLocal(id) || (containers.get(id) ?? execs.get(id)?.task ?? task).id !== task.id;
      if (verb === "json") containers.set(claimedId(reply, task, isTaken), task);
      if (verb === "exec") execs.set(claimedId(reply, task, isTaken), { task, isLost: false });
    }
    // An inspect emits no event, because the CLI sends one before each of the other requests.
    if (verb !== "json")
      record(control, task, verb, isObject(body) && Array.isArray(body.Cmd) ? { command: body.Cmd.join(" ") } : {});
    return reply;
  }

  async function forPort(route: ApiRoute, request: ApiRequest): Promise<Reply> {
    const given = request.params.name ?? "";
    const control = controlIfAny(engine.swarm);
    if (control) await caughtUp(engine.swarm, request.signal, CATCH_UP_MS).catch(() => {});
    // A service precedes a local container here, because a name such as `db` is also the prefix of an ID.
    const name = control?.named("service", given) ? `${given}.any` : given;
    const task = control && !isLocal(name) ? findTask(control, name) : undefined;
    if (control && !task && !isLocal(name)) throw notFound(`no such service, task or container: ${given}`);
    if (!control || !task) return route.handle(request);
    const container = taskContainerName(task);
    const reply = await (isLocal(container)
      ? route.handle(request.with({ name: container }, undefined))
      : relayPort(control, task, request));
    if (request.method === "POST") record(control, task, "forward", { port: request.query.string("port") });
    if (reply.kind !== "json" || !isObject(reply.value)) return reply;
    return json({ ...reply.value, task: `${name.split(".")[0]}.${task.slot || task.nodeId}` });
  }

  async function forExec(route: ApiRoute, verb: string, request: ApiRequest): Promise<Reply> {
    const id = request.params.id ?? "";
    const exec = execs.get(id);
    if (!exec) return route.handle(request);
    // Fail after a lost connection: the process may still be running, which the CLI would report as exit code 0.
    if (exec.isLost) {
      throw unavailable(`lost the connection to task ${taskContainerName(exec.task)}; the output is incomplete`);
    }
    const control = controlIfAny(engine.swarm);
    if (!control) throw unavailable("this node is no longer a manager, or the swarm has no leader");
    const target = targetOf(control, exec.task, `/exec/${id}/${verb}`);
    if (verb !== "start") return relayJson(target, request);
    return relayHijack(target, request, (await bodyOf(request)) ?? {}, () => {
      exec.isLost = true;
    });
  }

  return routes.map((route) => {
    if (route.pattern === FORWARD_ROUTE) return { ...route, handle: (request) => forPort(route, request) };
    const [, read, write] = containerRoute.exec(`${route.method} ${route.pattern}`) ?? [];
    const verb = read ?? write;
    if (verb) return { ...route, handle: (request) => forContainer(route, verb, request) };
    const [, step] = execRoute.exec(route.pattern) ?? [];
    return step ? { ...route, handle: (request) => forExec(route, step, request) } : route;
  });
}

/**
 * Tracks the assignments sent to one node: its tasks and the secrets and configs that they need. Diffs the store
 * against what was sent to produce the next message. This module is pure.
 */
import { isDeepStrictEqual } from "node:util";
import { create, equals } from "@bufbuild/protobuf";
import {
  type AssignmentChange,
  AssignmentChange_AssignmentAction,
  AssignmentChangeSchema,
  AssignmentSchema,
  type AssignmentsMessage,
  AssignmentsMessage_Type,
  AssignmentsMessageSchema,
} from "#proto/docker/swarmkit/dispatcher_pb.js";
import {
  ConfigSchema,
  SecretSchema,
  type StackService,
  type Task,
  TaskSchema,
} from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { policyRevision } from "../../../policy/specs.ts";
import type { Reader } from "../../../store/memory.ts";
import { versionOf } from "../../../store/objects.ts";
import { stateOf, isOver, dependenciesOf, isSkeinNode } from "../../common/tasks.ts";
import { visibleObject } from "../../../store/internal-secrets.ts";
import type { PortWait } from "./port-waits.ts";

const { UPDATE, REMOVE } = AssignmentChange_AssignmentAction;

/** Whether the change is irrelevant to the agent, which owns the status once it has accepted the task. */
function sameForAgent(a: Task, b: Task): boolean {
  if (a === b) return true;
  if (stateOf(b) <= TaskState.ASSIGNED && stateOf(a) !== stateOf(b)) return false;
  if (a.desiredState !== b.desiredState || a.nodeId !== b.nodeId) return false;
  if (!isDeepStrictEqual(a.startCheck, b.startCheck)) return false;
  if (policyRevision(a.serviceAnnotations) !== policyRevision(b.serviceAnnotations)) return false;
  if (a.spec === b.spec && a.networks === b.networks && a.endpoint === b.endpoint && a.annotations === b.annotations) {
    return true;
  }
  const stable = (task: Task): Task => ({ ...task, meta: undefined, status: undefined, earlierFailures: [] });
  return equals(TaskSchema, stable(a), stable(b));
}

type Dependency = "secret" | "config";

export class AssignmentSet {
  readonly #nodeId: string;
  readonly #mayBegin: (task: Task) => boolean;
  readonly #stackServicesOf: (task: Task) => StackService[];
  readonly #portWaitOf: (task: Task) => PortWait | undefined;
  /** By task: its wait for ports as it was last sent, if it has one. */
  readonly #portWaits = new Map<string, PortWait>();
  #tasks = new Map<string, Task>();
  /** By task: the services of its stack as they were last sent, and all that were ever sent. */
  readonly #stackServices = new Map<string, Record<"sent" | "ever", StackService[]>>();
  /** Version of each secret and config the node has. */
  #sent = { secret: new Map<string, bigint>(), config: new Map<string, bigint>() };
  /** Tasks that use a secret or config. */
  #users = { secret: new Map<string, Set<string>>(), config: new Map<string, Set<string>>() };
  #results = 0;

  /**
   * `mayBegin` decides whether a new task can be sent to the node yet. If not, the caller must offer the task again
   * later.
   */
  constructor(
    nodeId: string,
    mayBegin: (task: Task) => boolean = () => true,
    stackServicesOf: (task: Task) => StackService[] = () => [],
    portWaitOf: (task: Task) => PortWait | undefined = () => undefined,
  ) {
    this.#portWaitOf = portWaitOf;
    this.#stackServicesOf = stackServicesOf;
    this.#nodeId = nodeId;
    this.#mayBegin = mayBegin;
  }

  /** The first message, which contains all assignments. */
  complete(store: Reader): AssignmentsMessage {
    const changes = this.#changes(
      store,
      store.tasksOfNode(this.#nodeId).map(({ id }) => id),
    );
    return this.#message(AssignmentsMessage_Type.COMPLETE, changes);
  }

  /** The next incremental message for these possibly changed objects. Undefined if nothing relevant changed. */
  next(store: Reader, taskIds: Iterable<string>, dependencyIds: Iterable<[Dependency, string]>) {
    const changes = this.#changes(store, taskIds);
    for (const [kind, id] of dependencyIds) {
      if (this.#users[kind].has(id)) changes.push(...this.#sendDependency(store, kind, id));
    }
    return changes.length === 0 ? undefined : this.#message(AssignmentsMessage_Type.INCREMENTAL, changes);
  }

  /** The final message for a node that was removed while connected. It removes all assignments. */
  removeAll(): AssignmentsMessage | undefined {
    const tasks = [...this.#tasks.values()];
    this.#tasks.clear();
    if (tasks.length === 0) return undefined;
    const removals = tasks.map(({ id }) => change(REMOVE, { case: "task", value: create(TaskSchema, { id }) }));
    return this.#message(AssignmentsMessage_Type.INCREMENTAL, [
      ...removals,
      ...tasks.flatMap((task) => this.#release(task)),
    ]);
  }

  #message(type: AssignmentsMessage_Type, changes: AssignmentChange[]): AssignmentsMessage {
    const appliesTo = this.#results === 0 ? "" : String(this.#results);
    return create(AssignmentsMessageSchema, { type, changes, appliesTo, resultsIn: String(++this.#results) });
  }

  /** Dependencies are released last, because another task in the same message may need them. */
  #changes(store: Reader, taskIds: Iterable<string>): AssignmentChange[] {
    const left: Task[] = [];
    const changes = [...taskIds].flatMap((id) => this.#task(store, id, left));
    return [...changes, ...left.flatMap((task) => this.#release(task))];
  }

  /** Appends to `left` the last sent version of a task that no longer needs its dependencies. */
  #task(store: Reader, id: string, left: Task[]): AssignmentChange[] {
    const sent = this.#tasks.get(id);
    const task = store.get("task", id);
    if (!task || task.nodeId !== this.#nodeId) {
      if (!sent) return [];
      this.#tasks.delete(id);
      this.#stackServices.delete(id);
      this.#portWaits.delete(id);
      left.push(sent);
      return [change(REMOVE, { case: "task", value: create(TaskSchema, { id }) })];
    }
    if (stateOf(task) < TaskState.ASSIGNED) return [];
    if (!sent && !this.#mayBegin(task)) return [];
    this.#tasks.set(id, task);
    const changes: AssignmentChange[] = [];
    if (!isOver(task)) {
      const { secrets, configs } = dependenciesOf(task.spec);
      for (const secret of secrets) changes.push(...this.#use(store, "secret", secret, id));
      for (const config of configs) changes.push(...this.#use(store, "config", config, id));
    } else if (sent && !isOver(sent)) {
      left.push(sent);
    }
    const hasNewNames = this.#followStack(store, task);
    const portWait = this.#portWaitOf(task);
    const hasNewWait = !isDeepStrictEqual(portWait, this.#portWaits.get(id));
    if (portWait) this.#portWaits.set(id, portWait);
    else this.#portWaits.delete(id);
    if (!sent || hasNewNames || hasNewWait || !sameForAgent(sent, task)) {
      const value = withKeptHostname(supportsIpv6(store.get("node", this.#nodeId)) ? task : withoutIpv6(task));
      const stackServices = this.#stackServices.get(id)?.sent;
      changes.push(
        change(UPDATE, { case: "task", value: { ...value, ...portWait, ...(stackServices && { stackServices }) } }),
      );
    }
    return changes;
  }

  /**
   * Updates the services of a task's stack, and returns whether they changed. `docker stack rm` removes them one by one.
   * The task of a removed service gets them all back, or it would use another stack's database while it stops.
   */
  #followStack(store: Reader, task: Task): boolean {
    if (isOver(task) || !isSkeinNode(store.get("node", this.#nodeId))) return false;
    const { sent = [], ever = [] } = this.#stackServices.get(task.id) ?? {};
    const current = this.#stackServicesOf(task);
    const all = [...new Map([...ever, ...current].map((service) => [service.name, service])).values()];
    const now = store.get("service", task.serviceId) ? current : all;
    if (isDeepStrictEqual(now, sent)) return false;
    this.#stackServices.set(task.id, { sent: now, ever: all });
    return true;
  }

  #use(store: Reader, kind: Dependency, id: string, taskId: string): AssignmentChange[] {
    const users = this.#users[kind].get(id);
    if (users) {
      users.add(taskId);
      return [];
    }
    this.#users[kind].set(id, new Set([taskId]));
    return this.#sendDependency(store, kind, id);
  }

  #sendDependency(store: Reader, kind: Dependency, id: string): AssignmentChange[] {
    const object = visibleObject(store, kind, id);
    if (!object || this.#sent[kind].get(id) === versionOf(object)) return [];
    this.#sent[kind].set(id, versionOf(object));
    return [change(UPDATE, { case: kind, value: object } as Item)];
  }

  #release(task: Task): AssignmentChange[] {
    const { secrets, configs } = dependenciesOf(task.spec);
    const drop = (kind: Dependency, id: string): AssignmentChange[] => {
      const users = this.#users[kind].get(id);
      users?.delete(task.id);
      if (!users || users.size > 0) return [];
      this.#users[kind].delete(id);
      if (!this.#sent[kind].delete(id)) return [];
      const value = kind === "secret" ? create(SecretSchema, { id }) : create(ConfigSchema, { id });
      return [change(REMOVE, { case: kind, value } as Item)];
    };
    return [...secrets.flatMap((id) => drop("secret", id)), ...configs.flatMap((id) => drop("config", id))];
  }
}

/**
 * Only Skein nodes receive IPv6 configuration. Docker's nodes do not support IPv6 on overlays, and would assign
 * addresses from the IPv6 subnet to their load balancers even if they are in use.
 */
const supportsIpv6 = isSkeinNode;

function withoutIpv6(task: Task): Task {
  if (!task.networks.some(({ network }) => network?.spec?.ipv6Enabled)) return task;
  const isIpv4 = (text: string) => !text.includes(":");
  const networks = task.networks.map((attachment) => {
    const { network, addresses } = attachment;
    if (!network?.spec?.ipv6Enabled) return attachment;
    const ipam = network.ipam && {
      ...network.ipam,
      configs: network.ipam.configs.filter(({ subnet }) => isIpv4(subnet)),
    };
    const spec = { ...network.spec, ipv6Enabled: false };
    return { ...attachment, network: { ...network, spec, ipam }, addresses: addresses.filter(isIpv4) };
  });
  return { ...task, networks };
}

/** Puts a slot's kept host name into the spec, where the agents of Docker and of earlier versions find it too. */
function withKeptHostname(task: Task): Task {
  const { spec, keptHostname: hostname } = task;
  if (hostname === "" || spec?.runtime.case !== "container") return task;
  return { ...task, spec: { ...spec, runtime: { case: "container", value: { ...spec.runtime.value, hostname } } } };
}

type Item = NonNullable<AssignmentChange["assignment"]>["item"];

function change(action: AssignmentChange_AssignmentAction, item: Item): AssignmentChange {
  return create(AssignmentChangeSchema, { action, assignment: create(AssignmentSchema, { item }) });
}

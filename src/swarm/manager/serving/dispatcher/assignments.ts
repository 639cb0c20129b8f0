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
  StackUpdateSchema,
} from "#proto/docker/swarmkit/dispatcher_pb.js";
import {
  ConfigSchema,
  SecretSchema,
  StackServiceSchema,
  type Task,
  TaskSchema,
} from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import type { StackChange } from "../../../../base/net/stack-names.ts";
import { policyRevision } from "../../../policy/specs.ts";
import { hasFeature } from "../../../specs/features.ts";
import type { Reader } from "../../../store/memory.ts";
import { versionOf } from "../../../store/objects.ts";
import { withEarlierPorts } from "../../../specs/earlier-ports.ts";
import { withKeptVolumes } from "../../../volumes/storage.ts";
import { dependenciesOf, isOver, isSkeinNode, stateOf } from "../../common/tasks.ts";
import { visibleObject } from "../../../store/internal-secrets.ts";
import type { PortWait } from "./port-waits.ts";
import { SentStacks, type ServiceOfStack } from "./sent-stacks.ts";

const { UPDATE, REMOVE } = AssignmentChange_AssignmentAction;

/** Whether the change is irrelevant to the agent, which owns the status once it has accepted the task. */
function sameForAgent(a: Task, b: Task): boolean {
  if (a === b) return true;
  if (stateOf(b) <= TaskState.ASSIGNED && stateOf(a) !== stateOf(b)) return false;
  if (a.desiredState !== b.desiredState || a.nodeId !== b.nodeId) return false;
  if (!isDeepStrictEqual([a.startCheck, a.writerCheck], [b.startCheck, b.writerCheck])) return false;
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
  readonly #portWaitOf: (task: Task) => PortWait | undefined;
  /** By task: its wait for ports as it was last sent, if it has one. */
  readonly #portWaits = new Map<string, PortWait>();
  #tasks = new Map<string, Task>();
  readonly #stacks = new SentStacks();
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
    portWaitOf: (task: Task) => PortWait | undefined = () => undefined,
  ) {
    this.#portWaitOf = portWaitOf;
    this.#nodeId = nodeId;
    this.#mayBegin = mayBegin;
  }

  /** The first message, which contains all assignments. */
  complete(store: Reader): AssignmentsMessage {
    const changes = this.#changes(
      store,
      store.tasksOfNode(this.#nodeId).map(({ id }) => id),
    );
    return this.#message(AssignmentsMessage_Type.COMPLETE, changes, this.#stackChanges(store));
  }

  /** The next incremental message for these possibly changed objects. Undefined if nothing relevant changed. */
  next(
    store: Reader,
    taskIds: Iterable<string>,
    dependencyIds: Iterable<[Dependency, string]>,
    services: readonly ServiceOfStack[] = [],
  ) {
    for (const service of services) this.#stacks.follow(store, service);
    const stacks = this.#namesGoTo(store) === "task" ? [...new Set(services.map(([stack]) => stack))] : [];
    const renamed = new Set(stacks.flatMap((stack) => [...this.#stacks.tasksOf(stack)]));
    const changes = this.#changes(store, renamed.size > 0 ? new Set([...taskIds, ...renamed]) : taskIds, renamed);
    for (const [kind, id] of dependencyIds) {
      if (this.#users[kind].has(id)) changes.push(...this.#sendDependency(store, kind, id));
    }
    const stackChanges = this.#stackChanges(store);
    if (changes.length + stackChanges.length === 0) return undefined;
    return this.#message(AssignmentsMessage_Type.INCREMENTAL, changes, stackChanges);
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

  #message(type: AssignmentsMessage_Type, changes: AssignmentChange[], stacks: StackChange[] = []): AssignmentsMessage {
    const appliesTo = this.#results === 0 ? "" : String(this.#results);
    const resultsIn = String(++this.#results);
    return create(AssignmentsMessageSchema, {
      type,
      changes,
      stackUpdates: stacks.map(stackUpdate),
      appliesTo,
      resultsIn,
    });
  }

  /** A node of 0.7 needs the names of a stack in each of its tasks, and Docker's cannot use them. */
  #namesGoTo(store: Reader): "node" | "task" | undefined {
    const node = store.get("node", this.#nodeId);
    if (node && hasFeature(node, "stack-names")) return "node";
    return isSkeinNode(node) ? "task" : undefined;
  }

  #stackChanges(store: Reader): StackChange[] {
    const changes = this.#stacks.take();
    return this.#namesGoTo(store) === "node" ? changes : [];
  }

  /** Dependencies are released last, because another task in the same message may need them. */
  #changes(store: Reader, taskIds: Iterable<string>, renamed?: ReadonlySet<string>): AssignmentChange[] {
    const left: Task[] = [];
    const changes = [...taskIds].flatMap((id) => this.#task(store, id, left, renamed?.has(id)));
    return [...changes, ...left.flatMap((task) => this.#release(task))];
  }

  /** Appends to `left` the last sent version of a task that no longer needs its dependencies. */
  #task(store: Reader, id: string, left: Task[], hasNewNames = false): AssignmentChange[] {
    const sent = this.#tasks.get(id);
    const task = store.get("task", id);
    if (!task || task.nodeId !== this.#nodeId) {
      if (!sent) return [];
      this.#tasks.delete(id);
      this.#stacks.release(id);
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
    if (isOver(task)) this.#stacks.release(id);
    else this.#stacks.use(store, task);
    const portWait = this.#portWaitOf(task);
    const hasNewWait = !isDeepStrictEqual(portWait, this.#portWaits.get(id));
    if (portWait) this.#portWaits.set(id, portWait);
    else this.#portWaits.delete(id);
    if (!sent || hasNewNames || hasNewWait || !sameForAgent(sent, task)) {
      const served = withEarlierPorts(task, store.get("service", task.serviceId));
      const value = withKeptValues(supportsIpv6(store.get("node", this.#nodeId)) ? served : withoutIpv6(served));
      const members = this.#namesGoTo(store) === "task" ? this.#stacks.membersFor(task) : [];
      const stackServices = members.map(({ name, aliases }) =>
        create(StackServiceSchema, { name, aliases: [...aliases] }),
      );
      changes.push(change(UPDATE, { case: "task", value: { ...value, ...portWait, stackServices } }));
    }
    return changes;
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

/** Puts what a slot keeps into the spec, where the agents of Docker and of earlier versions find it too. */
function withKeptValues(task: Task): Task {
  const { spec, keptHostname, keptVolumes } = task;
  if ((keptHostname === "" && keptVolumes.length === 0) || spec?.runtime.case !== "container") return task;
  const { value } = spec.runtime;
  const kept = { hostname: keptHostname || value.hostname, mounts: withKeptVolumes(task, value.mounts) };
  return { ...task, spec: { ...spec, runtime: { case: "container", value: { ...value, ...kept } } } };
}

const stackUpdate = ({ stack, id, entry }: StackChange) =>
  create(StackUpdateSchema, {
    stack,
    serviceId: id,
    ...(entry && {
      entry: {
        name: entry.name,
        networks: entry.networks.map((network) => ({ id: network.id, aliases: [...network.aliases] })),
        isRemoved: entry.isRemoved,
      },
    }),
  });

type Item = NonNullable<AssignmentChange["assignment"]>["item"];

function change(action: AssignmentChange_AssignmentAction, item: Item): AssignmentChange {
  return create(AssignmentChangeSchema, { action, assignment: create(AssignmentSchema, { item }) });
}

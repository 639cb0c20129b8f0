/**
 * What invariants may look at: the containers, the objects as a client could list them, and what the operator asked for.
 * Nothing in this folder imports code from `src/`, or a wrong predicate there would vouch for itself.
 */
import type { Node, Service, Task, VolumeMove, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability } from "#proto/docker/swarmkit/specs_pb.js";
import { NodeStatus_State, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import type { SimCluster } from "../cluster/cluster.ts";
import type { ContainerEvent, SimContainer } from "../fakes/machine.ts";
import type { Intent, Operator } from "../scenario/operator.ts";
import type { Outside } from "../scenario/outside.ts";
import { isGlobal, writesPlainVolume } from "../scenario/workload.ts";
import { Versions } from "./versions.ts";

/** Subscribes to what it needs, and calls `fail` with a description of each violation. */
export type Invariant = (swarm: Observer, fail: (message: string) => void) => void;

export const allOf =
  (...parts: Invariant[]): Invariant =>
  (swarm, fail) => {
    for (const part of parts) part(swarm, fail);
  };

/** A description of what is wrong, if anything is. */
type Finding = string | false | undefined;

/** A prompt leader ends each such finding by itself, whatever happens to the nodes. */
export const neverOverdue =
  (find: (swarm: Observer, task: Task, service: Service) => Finding): Invariant =>
  (swarm, fail) =>
    swarm.onOverdue((it) => swarm.view.tasksOfService(it.id).flatMap((task) => find(swarm, task, it) || []), fail);

/** No such finding lasts for `ms` without a fault. */
export const neverLasts =
  (ms: number, find: (swarm: Observer, task: Task) => Finding): Invariant =>
  (swarm, fail) =>
    swarm.onLasting(ms, () => swarm.view.all("task").flatMap((task) => find(swarm, task) || []), fail);

/** From a change until a prompt leader has written its response. */
export const REACTION_MS = 300;

export const stateOf = (task: Task | undefined): TaskState => task?.status?.state ?? TaskState.NEW;
export const isWanted = (task: Task): boolean => task.desiredState < TaskState.SHUTDOWN;
export const isLive = (task: Task): boolean => isWanted(task) && stateOf(task) <= TaskState.RUNNING;
export const isUp = (task: Task): boolean => isWanted(task) && stateOf(task) === TaskState.RUNNING;
export const isPlaced = (task: Task | undefined): boolean =>
  stateOf(task) >= TaskState.ASSIGNED && stateOf(task) <= TaskState.RUNNING;
export const hasFailed = (task: Task): boolean => [TaskState.FAILED, TaskState.REJECTED].includes(stateOf(task));
export const hasExited = (task: Task): boolean => hasFailed(task) || stateOf(task) === TaskState.COMPLETE;
export const isSameVersion = (a: Task | Service, b: Task | Service | undefined): boolean =>
  a.specVersion?.index === b?.specVersion?.index;
export const isLaterVersion = (a: Task, b: Task): boolean =>
  (a.specVersion?.index ?? 0n) > (b.specVersion?.index ?? 0n);
export const isDown = (node: Node | undefined): boolean => !node || node.status?.state === NodeStatus_State.DOWN;
export const isDraining = (node: Node | undefined): boolean => node?.spec?.availability === NodeSpec_Availability.DRAIN;
export const isActive = (node: Node | undefined): boolean =>
  node?.status?.state === NodeStatus_State.READY && node.spec?.availability === NodeSpec_Availability.ACTIVE;
/** The error column of `docker service ps`. */
export const reasonOf = (task: Task): string => task.status?.err || task.waitReason;
export const awaitsImage = (task: Task): boolean =>
  isUp(task) && /to fetch the image|to check the new task/.test(reasonOf(task));
export const awaitsRoom = (task: Task): boolean => isUp(task) && reasonOf(task).includes("that can take the new task");
export const taskName = (task: Task): string => `${task.serviceAnnotations?.name}.${task.slot}.${task.id.slice(0, 4)}`;

export function replicasOf({ spec }: Service): number {
  if (spec?.mode.case === "replicatedJob") return Number(spec.mode.value.totalCompletions);
  return spec?.mode.case === "replicated" ? Number(spec.mode.value.replicas) : 0;
}

/** When a task was first stored as such; infinite until then. */
type TaskTimes = Record<"created" | "running" | "ended" | "givenUp", number>;

export class Observer {
  readonly cluster: SimCluster;
  readonly operator: Operator;
  readonly outside: Outside;
  /** The last version of every task that has existed, oldest task first. */
  readonly tasks = new Map<string, Task>();
  /** The latest container of every task, by the task's id. After a restore, a task can be placed a second time. */
  readonly containers = new Map<string, SimContainer>();
  readonly nodes = new Versions<Node>();
  readonly services = new Versions<Service>();
  /** The records of volume moves and backup jobs, under the ID "". */
  readonly volumeMoves = new Versions<readonly VolumeMove[]>();
  /** A list is replaced, never changed, so that an invariant may keep it. */
  readonly #byService = new Map<string, readonly Task[]>();
  readonly #slots = new Map<string, string>();
  readonly #refusedUntil = new Map<string, number>();
  readonly #times = new Map<string, TaskTimes>();
  readonly #everySecond: (() => void)[] = [];
  readonly #slowAt: number[] = [];
  #promptAt = 0;

  constructor(cluster: SimCluster, operator: Operator, outside: Outside) {
    this.outside = outside;
    this.cluster = cluster;
    this.operator = operator;
  }

  start(): void {
    const { cluster } = this;
    const load = (at: number) => {
      for (const node of this.view.all("node")) this.nodes.add(node.id, node, at);
      for (const service of this.view.all("service")) this.services.add(service.id, service, at);
    };
    load(0);
    cluster.restored.on(() => load(this.now));
    cluster.commits.on((changes) => {
      for (const { kind, action, object } of changes) {
        const exists = action !== "remove";
        if (kind === "node") this.nodes.add(object.id, exists ? object : undefined, this.now);
        if (kind === "service") this.services.add(object.id, exists ? object : undefined, this.now);
        if (kind === "cluster") this.volumeMoves.add("", object.volumeMoves, this.now);
        if (kind === "task" && exists) this.#record(object);
      }
    });
    cluster.containerEvents.on(
      ({ action, container }) => action === "create" && this.containers.set(container.taskId, container),
    );
    cluster.time.every(1_000, () => {
      if (this.isPrompt()) this.#promptAt = this.now;
      else this.#slowAt.push(this.now);
      for (const check of this.#everySecond) check();
    });
  }

  #record(task: Task): void {
    const times = this.#times.get(task.id) ?? {
      created: this.now,
      running: Infinity,
      ended: Infinity,
      givenUp: Infinity,
    };
    if (stateOf(task) === TaskState.RUNNING) times.running = Math.min(times.running, this.now);
    if (stateOf(task) > TaskState.RUNNING) times.ended = Math.min(times.ended, this.now);
    if (!isWanted(task)) times.givenUp = Math.min(times.givenUp, this.now);
    if (isWanted(task) && stateOf(task) === TaskState.PENDING && task.status?.err)
      this.#refusedUntil.set(task.id, Infinity);
    else if (this.#refusedUntil.get(task.id) === Infinity) this.#refusedUntil.set(task.id, this.now);
    this.#times.set(task.id, times);
    const history = this.historyOf(task.serviceId);
    const old = this.tasks.get(task.id);
    this.#byService.set(task.serviceId, old ? history.with(history.indexOf(old), task) : [...history, task]);
    this.tasks.set(task.id, task);
  }

  timesOf({ id }: Task): Readonly<TaskTimes> {
    return this.#times.get(id) as TaskTimes;
  }

  /** Whether the task only records that a node could not fetch the image. It never had a place in its slot. */
  isFailedFetch(task: Task): boolean {
    const { created, ended } = this.timesOf(task);
    return ended === created && task.desiredState >= TaskState.SHUTDOWN;
  }

  /** Whether the scheduler had no node for the task when the leader decided. */
  wasJustRefused({ id }: Task): boolean {
    return (this.#refusedUntil.get(id) ?? 0) >= this.decidedSince;
  }

  /** Whether the managers were restored since the task was created, so that they may not know what became of it. */
  predatesRestore(task: Task): boolean {
    return this.timesOf(task).created <= this.cluster.restoredAt;
  }

  /** Whether there has been one leader since then, and nothing has slowed it down. */
  isPrompt(since = this.now): boolean {
    return since > this.cluster.slowUntil + 4_000;
  }

  /** Whether the leader may have been slow or new at any time in that period. */
  wasSlow(since: number, until: number): boolean {
    if (since > until) return false;
    const isRecent = until > this.now - 1_000 && !this.isPrompt();
    return isRecent || this.#slowAt.some((at) => at > since - 1_000 && at < until + 1_000);
  }

  /** A decision that is written now was taken since then. It is right if it was right at any moment in between. */
  get decidedSince(): number {
    return (this.isPrompt() ? this.now : this.#promptAt) - REACTION_MS;
  }

  recentNodes(id: string): (Node | undefined)[] {
    return this.nodes.since(id, this.decidedSince);
  }

  recentServices(id: string): Service[] {
    return this.services.since(id, this.decidedSince).filter((service) => service !== undefined);
  }

  /** Whether a delay of `ms` that began then is still running. A new leader with another clock cannot tell. */
  isWithin(ms: number, since: number): boolean {
    const { electedAt, managers } = this.cluster;
    if (electedAt > since && managers.some(({ timing }) => timing.skewMs !== 0)) return false;
    return this.now < since + ms - (this.isPrompt(since) ? REACTION_MS : 5_000);
  }

  /** Whether the node has been down or removed since then. */
  wasLost(nodeId: string, since: number): boolean {
    return this.nodes.since(nodeId, since).some(isDown);
  }

  get now(): number {
    return this.cluster.now;
  }

  get view() {
    return this.cluster.view;
  }

  get pins(): readonly VolumePin[] {
    return this.cluster.pins;
  }

  get running(): SimContainer[] {
    return this.cluster.hosts.flatMap(({ machine }) => machine.running);
  }

  onTask(listener: (task: Task, old: Task | undefined) => void): void {
    this.cluster.changes.on(
      ({ kind, action, object, old }) => kind === "task" && action !== "remove" && listener(object, old),
    );
  }

  onNewTask(listener: (task: Task, service: Service) => void): void {
    this.onTask((task, old) => {
      const service = !old && this.serviceOf(task);
      if (service) listener(task, service);
    });
  }

  /** Reports each running task that gets this desired state while its service exists. */
  onStop(desiredState: TaskState, listener: (task: Task, service: Service) => void): void {
    this.onTask((task, old) => {
      const service = old && isUp(old) && task.desiredState === desiredState && this.serviceOf(task);
      if (service) listener(task, service);
    });
  }

  onAssignment(listener: (task: Task) => void): void {
    this.onTask(
      (task, old) => stateOf(task) === TaskState.ASSIGNED && stateOf(old) < TaskState.ASSIGNED && listener(task),
    );
  }

  onService(listener: (service: Service, old: Service | undefined) => void): void {
    this.cluster.changes.on(
      ({ kind, action, object, old }) => kind === "service" && action !== "remove" && listener(object, old),
    );
  }

  onContainer(wanted: ContainerEvent["action"], listener: (container: SimContainer, task: Task) => void): void {
    this.cluster.containerEvents.on(
      ({ action, container }) => action === wanted && listener(container, this.taskOf(container)),
    );
  }

  /** Reports each description that `find` keeps returning for `ms` without a fault. */
  onLasting(
    ms: number,
    find: () => string[],
    report: (description: string) => void,
    applies = () => this.isCalm(),
  ): void {
    let since = new Map<string, number>();
    this.#everySecond.push(() => {
      const all = applies() ? find() : [];
      if (all.length === 0 && since.size === 0) return;
      since = new Map(all.map((found) => [found, since.get(found) ?? this.now]));
      for (const [found, at] of since) if (this.now - at >= ms) report(`for ${ms / 1000} s: ${found}`);
    });
  }

  /** Like `onLasting`, for what a prompt leader does for a service by itself, whatever happens to the nodes. */
  onOverdue(find: (service: Service) => string[], report: (description: string) => void): void {
    this.onLasting(
      2_000,
      () => this.view.all("service").flatMap(find),
      report,
      () => this.isPrompt(),
    );
  }

  /** Whether the last fault ended so long ago that all nodes have reconnected. */
  isCalm(): boolean {
    return this.now > this.cluster.faultyUntil + 20_000;
  }

  serviceOf({ serviceId }: Task): Service | undefined {
    return this.view.get("service", serviceId);
  }

  /** When the service got the version that it has. */
  deployedAt(service: Service): number {
    return this.services.lastBecame(service.id, (stored) => isSameVersion(service, stored));
  }

  taskOf({ taskId }: SimContainer): Task {
    return this.tasks.get(taskId) as Task;
  }

  /** Here `stay` says whether the service is pinned: by a command, by its label, or by default. */
  intentOf(object: Task | Service): Intent {
    const isTask = "slot" in object;
    // A rollback target takes the labels of a spec that it skips, and an operator may add one.
    const labels = (isTask ? object.serviceAnnotations : object.spec?.annotations)?.labels ?? {};
    const intent = this.operator.intentOf(labels);
    const { definition } = intent;
    const service = isTask ? this.view.get("service", object.serviceId) : object;
    const label = labels["skein.placement.stay"];
    const isRequested = service?.pinned || (label === "true" && !service?.unpinned);
    const mayBeDefault = !service?.unpinned && label !== "false" && !isGlobal(definition);
    const hasDirectory =
      ["local directory", "shared directory"].includes(definition.mount ?? "") &&
      Boolean(service?.localDirectories.length);
    const isAnonymous = definition.mount === "anonymous volume" || definition.mount === "image's volume";
    const keepsVolume = mayBeDefault && isAnonymous && Boolean(service?.keptVolumes.length);
    const isReported = hasDirectory || keepsVolume || service?.readsPinnedVolume === true;
    const stay = isRequested || (mayBeDefault && (writesPlainVolume(definition) || isReported));
    const isLoose = hasDirectory && !isRequested && service?.databaseDirectories.length === 0;
    const multipleWriters = service?.multipleWriters || labels["skein.placement.writers"] === "multiple";
    if (keepsVolume || isLoose)
      return { ...intent, definition: { ...definition, stay, multipleWriters, keepsVolume, isLoose } };
    if (stay === Boolean(definition.stay) && multipleWriters === Boolean(definition.multipleWriters)) return intent;
    return { ...intent, definition: { ...definition, stay, multipleWriters } };
  }

  /** It survives the removal of the service, as its volumes do. */
  slotOf(task: Task): string {
    return this.#slots.getOrInsertComputed(task.id, () => {
      const { name, labels } = task.serviceAnnotations ?? {};
      return `${name}.${isGlobal(this.operator.intentOf(labels).definition) ? task.nodeId : task.slot}`;
    });
  }

  /** The tasks that came before and after this one in its slot. */
  neighboursOf(task: Task): { before: Task[]; after: Task[] } {
    const key = this.slotOf(task);
    const slot = this.historyOf(task.serviceId).filter(
      (one) => one.slot === task.slot && this.slotOf(one) === key && (one.id === task.id || !this.isFailedFetch(one)),
    );
    const at = slot.findIndex(({ id }) => id === task.id);
    return { before: slot.slice(0, at), after: slot.slice(at + 1) };
  }

  /** Whether the node has been ready and active for `ms`. Decisions take a moment to be written. */
  isAvailable(nodeId: string, ms = 5_000): boolean {
    return this.nodes.since(nodeId, Math.min(this.now - ms, this.decidedSince)).every(isActive);
  }

  isDrained(nodeId: string): boolean {
    return isDraining(this.view.get("node", nodeId));
  }

  /** All tasks that the service has had, oldest first. */
  historyOf(serviceId: string): readonly Task[] {
    return this.#byService.get(serviceId) ?? [];
  }

  /** All tasks that each slot has had, oldest first. */
  slotHistoriesOf(service: Service): Task[][] {
    const tasks = this.historyOf(service.id).filter((task) => !this.isFailedFetch(task));
    return [...Map.groupBy(tasks, (task) => this.slotOf(task)).values()];
  }

  /** The stored tasks of each slot that the user still wants, oldest first. */
  slotsOf(service: Service): Task[][] {
    const tasks = this.view
      .tasksOfService(service.id)
      .filter(
        (task) =>
          task.desiredState < TaskState.REMOVE && task.jobIteration?.index === service.jobStatus?.jobIteration?.index,
      )
      .filter((task) => !this.isFailedFetch(task))
      .sort((a, b) => this.timesOf(a).created - this.timesOf(b).created);
    return [...Map.groupBy(tasks, (task) => this.slotOf(task)).values()];
  }

  /** Whether the operator has begun such an operation since then. */
  didSince(at: number, ...operations: string[]): boolean {
    return this.operator.history.some((one) => one.at >= at && operations.includes(one.do));
  }
}

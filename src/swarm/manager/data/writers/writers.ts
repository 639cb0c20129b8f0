/**
 * Finds other writers of a pinned slot's storage. A "twin" is a task of another service with the same image repository,
 * command, environment and mount, as after a service is renamed in a stack file. `twin-pairs.ts` records which
 * services are twins. This module is pure.
 *
 * The managers decide this, and not the node: only they know that a twin without a container is about to get one again,
 * after a crash, a reboot or a backup. If two sources have different names, the node compares them (`start-checks.ts`).
 */
import { hash } from "node:crypto";
import { create } from "@bufbuild/protobuf";
import {
  type Node,
  NodeSchema,
  type Service,
  type Task,
  TaskSchema,
  type TwinPair,
  type VolumePin,
} from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { memoize } from "../../../../base/collections/memo.ts";
import { imageRepository } from "../../../../base/image-reference.ts";
import { labelValue } from "../../../../base/labels/values.ts";
import { containerOf } from "../../../specs/image-pin.ts";
import { nameOf, nodeNameOf } from "../../../status/names.ts";
import type { Reader } from "../../../store/memory.ts";
import {
  deviceOf,
  expandedSource,
  isBindPath,
  pinnableStorageOf,
  storageName,
  type TaskStorage,
} from "../../../volumes/storage.ts";
import { isDesiredRunning, isJob, isLost, isOnNode, isOver } from "../../tasks.ts";
import { constraintsOf, meets } from "../../scheduler/constraints.ts";
import { hasStarted } from "../placement/predecessor.ts";
import { allPins, allows, boundBy, stays } from "../pins/pins.ts";

/** A task of the service's first slot, to compare its program and mounts. It is never stored. */
export const modelTask = memoize(
  ({ id, spec }: Service): Task =>
    create(TaskSchema, {
      serviceId: id,
      slot: 1n,
      serviceAnnotations: spec?.annotations ?? {},
      spec: spec?.task ?? {},
      desiredState: TaskState.READY,
    }),
);

export const writtenStorage = memoize((task: Task): TaskStorage[] =>
  pinnableStorageOf(task).filter(({ writable }) => writable),
);

export const allowsMultipleWriters = (service: Service): boolean =>
  service.multipleWriters || labelValue(service.spec?.annotations?.labels, "skein.placement.writers") === "multiple";

/**
 * Whether a pinned service writes to storage and has not allowed multiple writers. It is then updated stop-first,
 * whatever its spec says, and it waits for its twins.
 */
export const needsSingleWriter = memoize((service: Service): boolean => mustWriteAlone(modelTask(service), service));

/** The same for one task, which may be of an earlier version, with mounts that its service no longer has. */
export const mustWriteAlone = (task: Task, service: Service): boolean =>
  stays(service) && !allowsMultipleWriters(service) && writtenStorage(task).length > 0;

const programKey = memoize(({ spec }: Task): string => {
  const { image = "", command = [], args = [] } = containerOf(spec) ?? {};
  return JSON.stringify([imageRepository(image), command, args]);
});

/** The digests and IDs that the task's image is known by. */
const imageDigests = memoize(({ spec }: Task): string[] => {
  const { image = "", imagePin, registryImage } = containerOf(spec) ?? {};
  const named = /(?:^|@)(sha256:[0-9a-f]{64})$/.exec(image)?.[1];
  const pinned = imagePin?.variants.map(({ id }) => id) ?? [];
  return [named, registryImage?.digest, registryImage?.id, ...pinned].flatMap((digest) => digest || []);
});

const commandKey = ({ spec }: Task): string => JSON.stringify([containerOf(spec)?.command, containerOf(spec)?.args]);

/** One image may have several names, such as a mirror's or its ID. */
const isSameProgram = (task: Task, other: Task): boolean =>
  programKey(task) === programKey(other) ||
  (imageDigests(task).some((digest) => imageDigests(other).includes(digest)) && commandKey(task) === commandKey(other));

/** Templates are expanded, because `{{.Service.Name}}` gives each service another value. */
function environmentKey(task: Task): string {
  const variables = containerOf(task.spec)?.env ?? [];
  const anyReplica = { ...task, id: "", nodeId: "", slot: 1n };
  return JSON.stringify(variables.map((variable) => expandedSource(anyReplica, variable)).sort());
}

export const isSameWorkload = (task: Task, other: Task): boolean =>
  isSameProgram(task, other) && environmentKey(task) === environmentKey(other);

const targetOf = ({ mount }: TaskStorage): string => mount.target.replace(/\/+$/, "");

const mountKey = (storage: TaskStorage): string =>
  JSON.stringify([storage.source, targetOf(storage), storage.mount.volumeOptions?.subpath ?? ""]);

/** Returns the storage that both tasks write to through the same mount. */
export const commonMount = (task: Task, other: Task): string | undefined =>
  writtenStorage(task).find((own) =>
    writtenStorage(other).some((theirs) => own.source === theirs.source && mountKey(own) === mountKey(theirs)),
  )?.source;

const isHostPath = ({ source, mount }: TaskStorage): boolean => isBindPath(source) || deviceOf(mount) !== "";

/** Identifies the task's mounts that `other` has too, or may have under another name. */
export function possibleCommonMounts(task: Task, other: Task): string[] {
  const mayBeSame = (own: TaskStorage, theirs: TaskStorage) =>
    targetOf(own) === targetOf(theirs) && (mountKey(own) === mountKey(theirs) || isHostPath(own) || isHostPath(theirs));
  return writtenStorage(task)
    .filter((own) => writtenStorage(other).some((theirs) => mayBeSame(own, theirs)))
    .map(mountKey);
}

/** Returns the storage that both tasks write to with the same program, through the same mount. */
export function commonStorage(task: Task, other: Task): string | undefined {
  const source = commonMount(task, other);
  return source !== undefined && isSameProgram(task, other) ? source : undefined;
}

export function twinStorage(task: Task, other: Task): string | undefined {
  const source = commonStorage(task, other);
  return source !== undefined && environmentKey(task) === environmentKey(other) ? source : undefined;
}

/**
 * Recognizes a removed service under another name; "" if the task does not write to `source`. The environment counts only
 * for a bind mount, because unrelated services bind the same path.
 */
export function successorKey(task: Task, source: string): string {
  const storage = writtenStorage(task).find((other) => other.source === source);
  if (!storage) return "";
  const environment = isBindPath(source) ? environmentKey(task) : "";
  return hash("sha256", programKey(task) + mountKey(storage) + environment, "base64url");
}

export const allTwinPairs = (view: Reader): readonly TwinPair[] => view.all("cluster")[0]?.twinPairs ?? [];

export const twinPairOf = (pairs: readonly TwinPair[], id: string, otherId: string): TwinPair | undefined =>
  pairs.find(
    ({ firstId, secondId }) => (firstId === id && secondId === otherId) || (firstId === otherId && secondId === id),
  );

const twinWaitText = (name: string, twin: string, storage: string, isIdentical: boolean): string =>
  `waiting for service ${twin}, which writes to ${storage} ` +
  `${isIdentical ? "with" : "and had"} the same image, command and environment. ` +
  `If this service replaces it, run 'docker service rm ${twin}'. ` +
  `If several writers are safe, run 'skein service pin --multiple-writers ${name}'`;

const secondWriterText = (slot: string, storage: string): string =>
  `placed beside ${slot}, which writes to ${storage} with the same program. ` +
  "Two writers corrupt a database; if they are safe here, set the label skein.placement.writers=multiple";

const hasMounts = ({ spec, previousSpec }: Service): boolean =>
  [spec, previousSpec].some((version) => containerOf(version?.task)?.mounts.length);

const wasUsedBy = (pin: VolumePin, service: Service): boolean =>
  pin.serviceName === nameOf(service) && !pin.provisional && !pin.predatesService;

/** What these rules read of the swarm. */
export interface WriterInputs {
  readonly pins: readonly VolumePin[];
  readonly pairs: readonly TwinPair[];
  services(): readonly Service[];
  tasks(serviceId: string): readonly Task[];
  nodes(): readonly Node[];
  node(id: string): Node | undefined;
}

export const writerInputs = (view: Reader, pins: readonly VolumePin[]): WriterInputs => ({
  pins,
  pairs: allTwinPairs(view),
  services: () => view.all("service"),
  tasks: (serviceId) => view.tasksOfService(serviceId),
  nodes: () => view.all("node"),
  node: (id) => view.get("node", id),
});

export const hasEverStarted = (service: Service, swarm: WriterInputs): boolean =>
  swarm.pins.some((pin) => wasUsedBy(pin, service)) ||
  swarm.tasks(service.id).some((task) => task.dataLocation !== undefined || (hasStarted(task) && !task.status?.held));

/** Returns the nodes on which a task writes, or on which its slot may be about to write again. */
function writingNodes(task: Task, service: Service, source: string, swarm: WriterInputs): Node[] {
  const assigned = swarm.node(task.nodeId);
  if (assigned && isOnNode(task) && !isLost(assigned)) return [assigned];
  if (!isDesiredRunning(task) || (isOver(task) && isJob(service))) return [];
  const pin = swarm.pins.find((own) => own.source === source && own.slot === task.slot && wasUsedBy(own, service));
  if (!pin?.nodeId || !stays(service)) {
    const node = swarm.node(task.nodeId || pin?.nodeId || task.dataLocation?.nodeId || "");
    return node ? [node] : [];
  }
  const home = swarm.node(pin.nodeId);
  if (home && !isLost(home)) return [home];
  // The slot waits for its host, which may rejoin as a new node.
  const former = home ?? create(NodeSchema, { id: pin.nodeId, description: { hostname: pin.hostname } });
  return [former, ...swarm.nodes().filter((node) => nodeNameOf(node) === nodeNameOf(former))];
}

/** Removing a node deletes its tasks, so a pinned slot has none until the orchestrator has filled it again. */
function currentAndDueTasks(service: Service, swarm: WriterInputs): readonly Task[] {
  const tasks = swarm.tasks(service.id);
  const mode = service.spec?.mode;
  if (mode?.case !== "replicated" || !stays(service)) return tasks;
  const filled = new Set(tasks.filter(isDesiredRunning).map(({ slot }) => slot));
  if (filled.size >= mode.value.replicas) return tasks;
  const isDue = ({ slot, nodeId }: VolumePin) =>
    slot <= mode.value.replicas &&
    !filled.has(slot) &&
    !tasks.some((task) => task.slot === slot && task.nodeId === nodeId);
  const due = swarm.pins.filter((pin) => wasUsedBy(pin, service) && isDue(pin));
  return [...tasks, ...due.map(({ slot }) => ({ ...modelTask(service), slot }))];
}

/** Decides which tasks of other services a task waits for, if they have the same mount. */
class TwinRule {
  readonly isFirstStart: boolean;
  readonly #task: Task;
  readonly #pairs: readonly TwinPair[];

  constructor(task: Task, service: Service, swarm: WriterInputs) {
    this.isFirstStart = !hasEverStarted(service, swarm);
    this.#task = task;
    this.#pairs = swarm.pairs.filter(({ firstId, secondId }) => firstId === service.id || secondId === service.id);
  }

  /** The services that the task's service takes turns with. */
  get twinIds(): string[] {
    const ids = this.#pairs.flatMap(({ firstId, secondId, sideBySide }) => (sideBySide ? [] : [firstId, secondId]));
    return ids.filter((id) => id !== this.#task.serviceId);
  }

  get mayWait(): boolean {
    return this.isFirstStart || this.twinIds.length > 0;
  }

  /** `owner` is the service of `other`, unless that was removed. */
  waitsFor(other: Task, owner: Service | undefined): boolean {
    const pair = twinPairOf(this.#pairs, this.#task.serviceId, other.serviceId);
    if (!pair) return this.isFirstStart && isSameWorkload(this.#task, other);
    if (pair.sideBySide) return false;
    if (this.isFirstStart || pair.firstId === other.serviceId) return true;
    // A later twin that is not pinned never waits, and must not lock the earlier one out.
    return isOnNode(other) && (!owner || stays(owner));
  }
}

/** By node ID, why the task cannot start on the nodes that it could otherwise be placed on. */
export function twinWaits(task: Task, service: Service, swarm: WriterInputs): Map<string, string> {
  const waits = new Map<string, string>();
  if (!mustWriteAlone(task, service)) return waits;
  const rule = new TwinRule(task, service, swarm);
  if (!rule.mayWait) return waits;
  const bound = boundBy(swarm.pins, nameOf(service), task);
  const isEligible = (node: Node) => allows(bound, node) && meets(node, constraintsOf(task.spec) ?? []);
  // A twin that is only about to start is itself waiting for the tasks that this service has there.
  const isAhead = (other: Task, node: Node) =>
    !isOnNode(other) &&
    swarm.tasks(service.id).some((own) => own.nodeId === node.id && isOnNode(own) && commonMount(own, other));
  for (const twin of swarm.services()) {
    if (!hasMounts(twin) || twin.id === service.id || allowsMultipleWriters(twin)) continue;
    for (const other of currentAndDueTasks(twin, swarm)) {
      const source = commonMount(task, other);
      if (!source || !rule.waitsFor(other, twin)) continue;
      for (const node of writingNodes(other, twin, source, swarm)) {
        if (!isEligible(node) || waits.has(node.id) || isAhead(other, node)) continue;
        const storage = `${storageName(source)} on ${nodeNameOf(node)}`;
        waits.set(node.id, twinWaitText(nameOf(service), nameOf(twin), storage, isSameWorkload(task, other)));
      }
    }
  }
  // A node waits for a task that is stopping, but it may get this task before it is told to stop a removed twin's.
  const existing = new Set(swarm.services().map(({ id }) => id));
  for (const other of rule.twinIds.flatMap((id) => (existing.has(id) ? [] : swarm.tasks(id)))) {
    const node = swarm.node(other.nodeId);
    if (!node || isLost(node) || !isEligible(node) || !isOnNode(other) || !commonMount(task, other)) continue;
    waits.set(node.id, `waiting for the removed service ${other.serviceAnnotations?.name} to stop`);
  }
  return waits;
}

/** Says which twin the task waits for, on any node that it could be placed on. */
export const twinWait = (task: Task, service: Service, swarm: WriterInputs): string | undefined =>
  twinWaits(task, service, swarm).values().next().value;

/**
 * Warns if another task on the node writes to the same storage with the same program. Returns "" if none does. A service
 * that is not pinned is warned only of a pinned twin.
 */
export function secondWriterWarning(task: Task, service: Service, nodeId: string, view: Reader): string {
  if (writtenStorage(task).length === 0 || allowsMultipleWriters(service)) return "";
  if (!stays(service) && !allTwinPairs(view).some((pair) => [pair.firstId, pair.secondId].includes(service.id)))
    return "";
  for (const other of view.tasksOfNode(nodeId)) {
    if (!isOnNode(other) || !isDesiredRunning(other)) continue;
    if (other.serviceId === task.serviceId && other.slot === task.slot) continue;
    const source = commonStorage(task, other);
    const owner = view.get("service", other.serviceId);
    if (source === undefined || !owner || allowsMultipleWriters(owner)) continue;
    if (!stays(service) && !(stays(owner) && isSameWorkload(task, other))) continue;
    return secondWriterText(`${nameOf(owner)}.${other.slot}`, storageName(source));
  }
  return "";
}

/** Another service's task that is a twin, or a near twin, if `own` and `theirs` are one directory. */
export interface PossibleWriter {
  readonly other: Task;
  readonly own: TaskStorage;
  readonly theirs: TaskStorage;
  readonly holds: boolean;
  readonly message: string;
}

/** Returns the tasks that write on the node, or are about to, with the same program and mount target but another source. */
export function possibleWriters(task: Task, service: Service, nodeId: string, view: Reader): PossibleWriter[] {
  if (!mustWriteAlone(task, service)) return [];
  const swarm = writerInputs(view, allPins(view));
  const rule = new TwinRule(task, service, swarm);
  const mayReturn = rule.mayWait ? swarm.services().filter(hasMounts) : [];
  const others = [...view.tasksOfNode(nodeId), ...mayReturn.flatMap((twin) => currentAndDueTasks(twin, swarm))];
  const found = new Map<string, PossibleWriter>();
  for (const other of others) {
    if (other.serviceId === service.id) continue;
    const owner = view.get("service", other.serviceId);
    if ((owner && allowsMultipleWriters(owner)) || yieldsTo(other, service)) continue;
    const name = owner ? nameOf(owner) : (other.serviceAnnotations?.name ?? "");
    const holds = rule.waitsFor(other, owner);
    if (!isSameProgram(task, other) && !holds) continue;
    for (const theirs of writtenStorage(other)) {
      const own = writtenStorage(task).find((storage) => targetOf(storage) === targetOf(theirs));
      if (!own || mountKey(own) === mountKey(theirs)) continue;
      // The task of a removed service writes until it has stopped.
      const writes = owner
        ? writingNodes(other, owner, theirs.source, swarm).some(({ id }) => id === nodeId)
        : isOnNode(other);
      if (!writes) continue;
      const storage = `${storageName(own.source)} through ${storageName(theirs.source)}`;
      const message = holds
        ? twinWaitText(nameOf(service), name, storage, isSameWorkload(task, other))
        : secondWriterText(`${name}.${other.slot}`, storage);
      found.set(message, { other, own, theirs, holds, message });
    }
  }
  return [...found.values()];
}

const checksForTwin = (task: Task, twinId: string): boolean =>
  (task.startCheck?.possibleTwins ?? []).some(({ serviceId, holds }) => holds && serviceId === twinId);

/** Of two new twins, the one that was placed later waits. They must not wait for each other. */
const yieldsTo = (task: Task, service: Service): boolean =>
  (!hasStarted(task) || task.status?.held === true) && checksForTwin(task, service.id);

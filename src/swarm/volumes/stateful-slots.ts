/**
 * Builds the rows that `skein service ls` and the console show for stateful services: one for each slot (replica), with
 * its volumes and their nodes, pins and old copies.
 */
import type { Node, Service, Task, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability } from "#proto/docker/swarmkit/specs_pb.js";
import { NodeStatus_State, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { coveredStorage, declaresDatabase, pinnedBy, stays } from "../manager/deciding/records/pinned.ts";
import { lastServed } from "../manager/deciding/volumes/placement/predecessor.ts";
import { imageServer, mountOfPin, onlyShares, reportedServer } from "../manager/deciding/volumes/writers/servers.ts";
import { nextTaskOf } from "../manager/deciding/plan/tasks/task.ts";
import { boundBy } from "../manager/deciding/volumes/pins/pins.ts";
import { byAge, isDesiredRunning, isDrained, isGlobal, isJob, isLost, stateOf } from "../manager/common/tasks.ts";
import { stateOfPin } from "../manager/deciding/records/volume.ts";
import { isComposeService } from "../specs/compose-services.ts";
import { nameOf, nodeNameById, nodeNameOf } from "../status/names.ts";
import { taskError } from "../status/service-status.ts";
import type { ControlApi } from "../types.ts";
import { accessOf } from "./access.ts";
import { KnownCopies } from "./copies.ts";
import type { SlotNodeState, SlotVolumeView, StatefulSlotView } from "./slot-views.ts";
import {
  anonymousPaths,
  expandedSource,
  isBindPath,
  isPluginVolume,
  mountsOf,
  storageOf,
  type TaskStorage,
} from "./storage.ts";
import type { OldCopyList } from "./transfers.ts";
import { memoize } from "../../base/collections/memo.ts";

type Swarm = Pick<ControlApi, "pins" | "node" | "nodes" | "tasks">;

interface Indexes {
  readonly swarm: Swarm;
  readonly pinsBySource: ReadonlyMap<string, VolumePin[]>;
  readonly copies: KnownCopies;
  readonly oldCopiesByVolume: ReadonlyMap<string, OldCopyList["copies"]>;
}

interface StoredSlot {
  readonly service: Service;
  readonly slot: bigint;
  /** In global mode, the node that identifies the slot. Otherwise it is empty. */
  readonly nodeId: string;
  readonly tasks: Task[];
  readonly pins: VolumePin[];
}

export function statefulSlots(
  swarm: Swarm,
  services: readonly Service[],
  oldCopies: OldCopyList["copies"],
): StatefulSlotView[] {
  const pins = swarm.pins().filter(({ provisional }) => !provisional);
  const indexes: Indexes = {
    swarm,
    pinsBySource: Map.groupBy(pins, ({ source }) => source),
    copies: new KnownCopies(swarm.nodes(), pins),
    oldCopiesByVolume: Map.groupBy(oldCopies, ({ volume }) => volume),
  };
  const tasksByService = Map.groupBy(swarm.tasks(), ({ serviceId }) => serviceId);
  const pinsByService = Map.groupBy(pins, ({ serviceName }) => serviceName);
  return services
    .filter(ownsItsVolumes)
    .flatMap((service) => slotsOf(service, tasksByService.get(service.id), pinsByService.get(nameOf(service))))
    .flatMap((slot) => slotView(slot, indexes) ?? [])
    .sort((a, b) => a.service.localeCompare(b.service) || a.slot - b.slot || a.name.localeCompare(b.name));
}

/** False for a backup or restore job, which uses the volumes of other services. */
export const ownsItsVolumes = ({ spec }: Service): boolean => accessOf(spec?.annotations) === "none";

function slotsOf(service: Service, tasks: readonly Task[] = [], pins: readonly VolumePin[] = []): StoredSlot[] {
  const slots = new Map<string, StoredSlot>();
  const at = (slot: bigint, nodeId: string) => {
    const key = `${slot} ${nodeId}`;
    const found = slots.get(key) ?? { service, slot, nodeId, tasks: [], pins: [] };
    slots.set(key, found);
    return found;
  };
  for (const task of tasks) {
    if (task.desiredState < TaskState.REMOVE) at(task.slot, isGlobal(service) ? task.nodeId : "").tasks.push(task);
  }
  if (stays(service)) for (const pin of pins) at(pin.slot, "").pins.push(pin);
  return [...slots.values()];
}

function slotView(stored: StoredSlot, indexes: Indexes): StatefulSlotView | undefined {
  const { service, slot, nodeId } = stored;
  const tasks = stored.tasks.toSorted(byAge);
  const desired = tasks.filter(isDesiredRunning);
  const current = desired.find((task) => stateOf(task) === TaskState.RUNNING) ?? desired.at(-1) ?? tasks.at(-1);
  const task = current ?? nextTaskOf(service, slot, nodeId);
  const anonymous = stays(service) ? anonymousPaths(task).map(anonymousVolumeView) : [];
  if (mountsOf(task).length === 0 && anonymous.length === 0) return undefined;
  // Only a node that has prepared a task knows which bind mounts are sockets.
  const model = { ...task, nodeId: "", status: tasks.findLast(({ status }) => status?.mounts)?.status };
  const pinnable = coveredStorage(model, service).map(({ source }) => source);
  const state = storageOf(model).filter(({ source, writable }) => writable || pinnable.includes(source));
  const lastUsedOn = lastUses(tasks);
  const volumes = [...new Map(state.map((storage) => [storage.source, storage])).values()].map((storage) => {
    const isPinnable = pinnable.includes(storage.source);
    const pin = isPinnable ? pinOf(stored, model, storage.source, indexes) : undefined;
    const where = pin ? pin.nodeId || pin.releasedFrom || undefined : lastUsedOn.get(storage.source);
    const database = databaseView(stored, model, storage, isPinnable);
    const isKept = task.keptVolumes.some(({ name }) => name === storage.source);
    return {
      ...volumeView(task, storage, where, pin, indexes),
      ...(isKept && { kind: "anonymous" as const }),
      pin: pinState(pin, isPinnable),
      ...(database && { database }),
    };
  });
  volumes.push(...anonymous);
  if (!volumes.some(({ node, pin }) => current || node || pin === "held")) return undefined;
  return {
    name: `${nameOf(service)}.${isGlobal(service) ? nodeNameById(indexes.swarm, nodeId) : slot}`,
    service: nameOf(service),
    serviceId: service.id,
    slot: Number(slot),
    ...(current && { task: { id: current.id, state: taskState(current, indexes.swarm), message: taskError(current) } }),
    pinnedBy: pinnedBy(service),
    ...(isComposeService(service) && { isFromCompose: true }),
    volumes,
  };
}

function databaseView(
  { service, pins }: StoredSlot,
  task: Task,
  storage: TaskStorage,
  isPinnable: boolean,
): SlotVolumeView["database"] {
  if (!storage.writable || isJob(service)) return undefined;
  const mount = mountOfPin(
    pins.find(({ source }) => source === storage.source),
    storage,
  );
  const reported = reportedServer(task, storage);
  const seen = reported || (mount && !mount.isPresumed ? mount.server : "");
  if (seen) return { server: seen, knownFrom: "node" };
  if (isPinnable && declaresDatabase(service)) return { server: "", knownFrom: "label" };
  const server = reported === undefined && !onlyShares(mount, task) ? imageServer(task) : "";
  return server ? { server, knownFrom: "image" } : undefined;
}

const anonymousVolumeView = (path: string): SlotVolumeView => ({
  source: path,
  kind: "anonymous",
  pin: "none",
  otherCopies: [],
  oldCopies: [],
});

/** The state to show. A running task on a node that is down is "unknown", because its last report may be stale. */
function taskState(task: Task, swarm: Swarm): string {
  const isStale = stateOf(task) === TaskState.RUNNING && isLost(swarm.node(task.nodeId));
  return isStale ? "unknown" : TaskState[stateOf(task)].toLowerCase();
}

/**
 * Finds the pin for one of the slot's volumes. Before its first start, a slot may already be bound by the pin of
 * another service that shares the volume.
 */
function pinOf(
  { service, pins }: StoredSlot,
  task: Task,
  source: string,
  { pinsBySource }: Indexes,
): VolumePin | undefined {
  const own = pins.find((pin) => pin.source === source);
  if (own) return own;
  const shared = boundBy(pinsBySource.get(source) ?? [], nameOf(service), task).flat();
  return shared.every(({ nodeId }) => nodeId === shared[0]?.nodeId) ? shared[0] : undefined;
}

/** The node on which the slot has last used each source. */
function lastUses(tasks: readonly Task[]): Map<string, string> {
  const served = lastServed(tasks);
  return new Map(served && storageOf({ ...served.task, nodeId: "" }).map(({ source }) => [source, served.nodeId]));
}

function pinState(pin: VolumePin | undefined, isPinnable: boolean): SlotVolumeView["pin"] {
  if (!pin) return isPinnable ? "pending" : "none";
  const state = stateOfPin(pin);
  return state === "held" || state === "displaced" ? state : "pinned";
}

const copiesByName = memoize(({ volumeCopies }: Node) => new Map(volumeCopies.map((copy) => [copy.name, copy])));

function volumeView(
  task: Task,
  storage: TaskStorage,
  nodeId: string | undefined,
  pin: VolumePin | undefined,
  { swarm, copies, oldCopiesByVolume }: Indexes,
): Omit<SlotVolumeView, "pin"> {
  const kind = kindOf(storage);
  const node = nodeId === undefined ? undefined : swarm.node(nodeId);
  const source = node
    ? expandedSource({ ...task, nodeId: node.id }, storage.mount.source, node.description)
    : storage.source;
  const identity = pin?.dataId ? pin : node && copiesByName(node).get(source);
  const others = identity ? copies.of(identity).filter((copy) => copy.node.id !== nodeId) : [];
  // Replicas on several nodes each have a volume of this name, so old copies are matched by data ID. If either side has
  // no data ID, the name alone must do.
  const old = (kind === "local" ? (oldCopiesByVolume.get(source) ?? []) : []).filter(
    ({ dataId }) => !dataId || !identity || dataId === identity.dataId,
  );
  return {
    source,
    kind,
    ...(nodeId !== undefined && {
      node: { id: nodeId, name: nodeNameOf(node) || pin?.hostname || nodeId, state: slotNodeState(node) },
    }),
    ...(identity && { dataId: identity.dataId, generation: identity.generation }),
    otherCopies: others.map((copy) => ({
      node: nodeNameOf(copy.node),
      nodeId: copy.node.id,
      superseded: copy.status === "superseded",
    })),
    oldCopies: old.map((copy) => ({ id: copy.id, node: copy.node, nodeId: copy.nodeId, bytes: copy.bytes })),
  };
}

function kindOf({ source, mount, isLocalVolume }: TaskStorage): SlotVolumeView["kind"] {
  if (isBindPath(source)) return "bind";
  if (isLocalVolume) return "local";
  return isPluginVolume(mount) ? "plugin" : "network";
}

function slotNodeState(node: Node | undefined): SlotNodeState {
  if (!node) return "removed";
  if (node.hasLeft) return "left";
  if (isLost(node)) return "down";
  if (node.status?.state !== NodeStatus_State.READY) return "unknown";
  if (isDrained(node)) return "drained";
  return node.spec?.availability === NodeSpec_Availability.PAUSE ? "paused" : "ready";
}

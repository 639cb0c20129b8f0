/** Which pins bind a slot, and which pins a task gets. This module is pure. */
import { create } from "@bufbuild/protobuf";
import {
  type Node,
  NodeSchema,
  type Service,
  type Task,
  type VolumeIdentity,
  VolumeIdentitySchema,
  type VolumePin,
  VolumePinSchema,
} from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { labelValue } from "../../../../../base/labels/values.ts";
import { nameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import type { Transaction } from "../../../../store/transaction.ts";
import { deviceOf, isBindPath, isPluginVolume, pinnableStorageOf } from "../../../../volumes/storage.ts";
import { constraintsOf, meets } from "../../records/constraints.ts";
import { hasStarted } from "../../../common/tasks.ts";
import { coveredStorage, replicasOf, stays } from "../../records/pinned.ts";
import { editPins, endPins, inForce, pinsOfName, pinsOn, stateOfPin } from "../../records/volume.ts";

export const pinnedSources = (task: Task): string[] => pinnableStorageOf(task).map(({ source }) => source);

/** Whether a task's process is known to have run. In STARTING, the container may yet fail to start. */
export const confirmsPins = (task: Task): boolean => hasStarted(task) && task.status?.state !== TaskState.STARTING;

/**
 * The volumes that must already exist when the task starts, because they have been used on this node. A volume with a
 * `device` option is left out: its data is stored elsewhere, so it can be recreated.
 */
export const requiredVolumes = (pins: readonly VolumePin[], task: Task, nodeId: string): string[] =>
  pinnableStorageOf(task)
    .filter(({ isLocalVolume, mount }) => (isLocalVolume && deviceOf(mount) === "") || isPluginVolume(mount))
    .filter(({ source }) => pins.some((pin) => pin.source === source && pin.nodeId === nodeId && !pin.provisional))
    .map(({ mount }) => mount.source);

/** Whether the service was the first to use the volume that has these pins, or has inherited it. */
export const ownsVolume = (pins: readonly VolumePin[], name: string): boolean =>
  pins[0]?.serviceName === name || pins.some((pin) => pin.inherited && pin.serviceName === name);

/**
 * The pins that bind a slot for one source; any of their nodes will do. The service that first used a volume places its
 * replicas freely (but see `boundBy`), since each node has a volume of that name. Other services follow it. Bind mounts
 * are not followed: unrelated services mount the same socket or log directory.
 */
function pinsOf(pins: readonly VolumePin[], name: string, slot: bigint, source: string): VolumePin[] {
  const all = pins.filter((pin) => pin.source === source);
  const own = all.filter((pin) => pin.serviceName === name && pin.slot === slot);
  if (own.length > 0 || isBindPath(source) || ownsVolume(all, name)) return own;
  const sameSlot = all.find((pin) => pin.slot === slot);
  return sameSlot ? [sameSlot] : all;
}

export const sharesVolumesWithReplicas = ({ serviceAnnotations }: Task): boolean =>
  labelValue(serviceAnnotations?.labels, "skein.replica.volumes") === "shared";

/** The pin of the service's lowest slot for a source, if it has any. */
const firstReplicaPin = (pins: readonly VolumePin[], name: string, source: string): VolumePin[] =>
  pins
    .filter((pin) => pin.source === source && pin.serviceName === name)
    .sort((a, b) => Number(a.slot - b.slot))
    .slice(0, 1);

/**
 * The pins that restrict where the task may run, as one list for each of its pinned sources. A slot that has data of
 * its own does not follow another replica, which may be on another node.
 */
export function boundBy(pins: readonly VolumePin[], name: string, task: Task): VolumePin[][] {
  const storage = pinnableStorageOf(task);
  const bound = storage.map(({ source }) => pinsOf(pins, name, task.slot, source));
  const follows =
    sharesVolumesWithReplicas(task) && !bound.flat().some((pin) => pin.serviceName === name && pin.slot === task.slot);
  return storage
    .map(({ source, isLocalVolume }, at) => {
      const first = follows && isLocalVolume ? firstReplicaPin(pins, name, source) : [];
      return first.length > 0 ? first : (bound[at] ?? []);
    })
    .filter((found) => found.length > 0);
}

/** The pins in force that bind the task's slot. */
export const pinsBinding = (task: Task, name: string, view: Reader): VolumePin[][] =>
  boundBy(pinsOn(pinnableStorageOf(task), view), name, task);

/** Whether the node has every source in `bound`, which is a result of `boundBy`. */
export const allows = (bound: readonly VolumePin[][], node: Node): boolean =>
  bound.every((pins) => pins.some((pin) => pin.nodeId === node.id && ["claimed", "bound"].includes(stateOfPin(pin))));

/** The generations that the task's volumes must have on this node. */
export const requiredData = (bound: readonly VolumePin[][], nodeId: string): VolumeIdentity[] =>
  bound.flatMap((pins) => {
    const pin = pins.find((candidate) => candidate.nodeId === nodeId && candidate.dataId !== "");
    return pin
      ? create(VolumeIdentitySchema, { name: pin.source, dataId: pin.dataId, generation: pin.generation })
      : [];
  });

/** Whether the service had several replicas before the task's storage had data, or has them on several nodes. */
export function mayBeCluster(service: Service, task: Task, view: Reader): boolean {
  const own = inForce(pinsOfName(nameOf(service), view), view);
  if (own.some((pin) => pin.spreads || (pin.slot !== own[0]?.slot && pin.nodeId !== own[0]?.nodeId))) return true;
  const written = coveredStorage(task, service).filter(({ writable }) => writable);
  const isUsed = (pin: VolumePin) =>
    pin.serviceName === nameOf(service) ||
    (!pin.provisional && (!isBindPath(pin.source) || pin.mounts.some(({ server }) => server)));
  return replicasOf(service) > 1 && !pinsOn(written, view).some(isUsed);
}

type NewPinFields = Pick<VolumePin, "provisional" | "precedes" | "spreads" | "chosen">;

/** The pins with this task's slot pinned to `node`; the same array if it already is. */
export function withPins(
  pins: readonly VolumePin[],
  service: Service,
  task: Task,
  node: Node,
  fields: Partial<NewPinFields>,
  onlySources?: readonly string[],
): readonly VolumePin[] {
  const serviceName = nameOf(service);
  const { slot } = task;
  let result = pins;
  for (const { source } of coveredStorage(task, service)) {
    if (onlySources && !onlySources.includes(source)) continue;
    const at = result.findIndex((pin) => pin.source === source && pin.serviceName === serviceName && pin.slot === slot);
    if (result[at]?.nodeId === node.id) continue;
    const pin = create(VolumePinSchema, {
      source,
      serviceName,
      slot,
      nodeId: node.id,
      hostname: node.description?.hostname ?? "",
      provisional: !confirmsPins(task),
      checkId: result.find((other) => other.source === source && other.nodeId === node.id)?.checkId ?? task.id,
      ...fields,
    });
    result = at < 0 ? [...result, pin] : result.with(at, pin);
  }
  return result;
}

/** Pins the task's slot to the node. Lapsed claims to its volumes end. */
export function pinSlot(
  tx: Transaction,
  service: Service,
  task: Task,
  node: Node,
  fields: Partial<NewPinFields> = {},
  onlySources?: readonly string[],
): void {
  const all = { spreads: mayBeCluster(service, task, tx), ...fields };
  editPins(tx, pinnableStorageOf(task), (pins) => withPins(inForce(pins, tx), service, task, node, all, onlySources));
}

export const endOwnPins = (tx: Transaction, service: Service, isEnded: (pin: VolumePin) => boolean): void =>
  endPins(tx, pinsOfName(nameOf(service), tx).filter(isEnded));

/** The slots that a pinned service fills before the others, and removes after them. The rest count from 1. */
export function precedingSlots(service: Service, view: Reader): bigint[] {
  const pins = pinsOfName(nameOf(service), view);
  return [...new Set(pins.flatMap((pin) => (pin.precedes ? pin.slot : [])))].sort((a, b) => Number(a - b));
}

export const hasEverStarted = (service: Service, view: Reader): boolean =>
  pinsOfName(nameOf(service), view).some((pin) => !pin.provisional && !pin.predatesService) ||
  view.tasksOfService(service.id).some((task) => task.predecessor || (hasStarted(task) && !task.status?.held));

/** Whether the node exists, and meets the task's constraints. */
export const mayRunOn = ({ spec }: Task, node: Node | undefined): boolean =>
  node !== undefined && meets(node, constraintsOf(spec) ?? []);

/** Whether a task's constraints keep it off a pin's node. Of a removed node, only the ID and the host name are known. */
export function excludesNode(task: Task, { nodeId, hostname }: Pick<VolumePin, "nodeId" | "hostname">, view: Reader) {
  const constraints = constraintsOf(task.spec) ?? [];
  const node = view.get("node", nodeId);
  if (node) return !meets(node, constraints);
  const byName = constraints.filter(({ key }) => /^node\.(id|hostname)$/i.test(key));
  return nodeId !== "" && !meets(create(NodeSchema, { id: nodeId, description: { hostname } }), byName);
}

/** Pins name their service, so they must follow a rename. */
export function renamedPins(pins: readonly VolumePin[], before: Service, after: Service): readonly VolumePin[] {
  const oldName = nameOf(before);
  const name = nameOf(after);
  if (oldName === name || !stays(after) || !pins.some((pin) => pin.serviceName === oldName)) return pins;
  return pins
    .filter((pin) => pin.serviceName !== name)
    .map((pin) => (pin.serviceName === oldName ? { ...pin, serviceName: name } : pin));
}

/** Limits the pins that outlast their services. */
export const MAX_LEFTOVER_PINS = 5_000;

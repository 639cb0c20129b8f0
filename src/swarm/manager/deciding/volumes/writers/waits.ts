/**
 * A database has one writer, for which the other slots on its node wait. This module is pure.
 *
 * The managers decide this as well as the node: only they know that a slot without a container is about to get one again,
 * after a crash, a reboot or a backup.
 */
import { create } from "@bufbuild/protobuf";
import {
  type PinnedMount,
  PinnedMountSchema,
  type Service,
  type Task,
  type VolumePin,
} from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { nameOf, nodeNameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import { storageName, type TaskStorage, writtenStorage } from "../../../../volumes/storage.ts";
import { isDesiredRunning, isGlobal, isJob, isOnNode, isScaledToZero } from "../../../common/tasks.ts";
import {
  allowsMultipleWriters,
  canBePinned,
  coveredStorage,
  declaresDatabase,
  modelTask,
  pinnedModel,
  replicasOf,
  stays,
} from "../../records/pinned.ts";
import { pinRecordOf, placeOfPin, placeOfTask, tasksAtPin } from "../../records/volume.ts";
import {
  commandServer,
  describesMount,
  holdsDatabase,
  imageServer,
  mountOfPin,
  onlyShares,
  placeOfMount,
  programKey,
  reportedServer,
  slotPin,
} from "./servers.ts";

/** A task's writable mount. */
export interface MountUse {
  readonly task: Task;
  readonly service: Service;
  readonly storage: TaskStorage;
}

/** Another slot that has or had a database where a task would write. One that is not pinned has only its task. */
export interface Rival {
  readonly name: string;
  readonly pin?: VolumePin;
  readonly mount: PinnedMount;
  /** Its task with that mount, if it runs, or will again without another request. */
  readonly version: Task | undefined;
}

export function writingVersion(pin: VolumePin, mount: PinnedMount, view: Reader): Task | undefined {
  const writes = (task: Task) =>
    writtenStorage(task).some((it) => it.source === pin.source && describesMount(mount, it));
  const placed = tasksAtPin(pin, view).find(writes);
  const service = view.byName("service", pin.serviceName);
  if (placed || pin.provisional || !service || !stays(service) || isScaledToZero(service)) return placed;
  const tasks = view
    .tasksOfService(service.id)
    .filter((task) => task.slot === pin.slot && task.desiredState < TaskState.REMOVE);
  const isDue = tasks.length > 0 ? tasks.some(isDesiredRunning) : pin.precedes || pin.slot <= replicasOf(service);
  return isDue
    ? [...tasks.filter(isDesiredRunning), { ...modelTask(service), slot: pin.slot }].find(writes)
    : undefined;
}

/** Whether the rival's mount is the same database. What is only presumed of one of several mounts holds back only its like. */
function isSameDatabase(
  { task, service, storage }: MountUse,
  rival: Rival,
  isReported: boolean,
  view: Reader,
): boolean {
  const { name, pin, mount, version } = rival;
  if (mount.subpath !== placeOfMount(storage).subpath) return false;
  const owner = view.byName("service", name);
  const isCertain =
    isReported || (mount.server !== "" && version !== undefined && writtenStorage(version).length === 1);
  if (isCertain && mount.server !== "" && commandServer(task) === mount.server) return true;
  if (!describesMount(mount, storage) || isJob(service)) return false;
  if (isCertain || (owner && declaresDatabase(owner))) return true;
  if (mount.server !== "") return imageServer(task) === mount.server || programKey(task) === mount.program;
  const mayBeCopy = name !== nameOf(service) && (declaresDatabase(service) || !pin?.provisional);
  return mayBeCopy && programKey(task) === mount.program;
}

function unpinnedRivals(
  { task, storage }: MountUse,
  nodeId: string,
  pins: readonly VolumePin[],
  view: Reader,
): Rival[] {
  return view.tasksOfNode(nodeId).flatMap((version) => {
    if (!isOnNode(version) || (version.serviceId === task.serviceId && version.slot === task.slot)) return [];
    return writtenStorage(version).flatMap((theirs) => {
      const reported = theirs.source === storage.source ? reportedServer(version, theirs) : "";
      const server = reported ?? imageServer(version);
      const owner = server && view.get("service", version.serviceId);
      if (!owner || isJob(owner) || !(canBePinned(owner) || isGlobal(owner))) return [];
      if (pins.some((pin) => placeOfPin(pin) === placeOfTask(version, view) && mountOfPin(pin, theirs))) return [];
      const mount = create(PinnedMountSchema, {
        ...placeOfMount(theirs),
        server,
        isPresumed: !reported,
        isWriter: true,
      });
      return { name: nameOf(owner), mount, version };
    });
  });
}

export function rivalsOn(nodeId: string, use: MountUse, view: Reader): Rival[] {
  const { task, service, storage } = use;
  const pins = pinRecordOf(storage.source, view).pins.filter((pin) => pin.nodeId === nodeId);
  const pinned = pins
    .filter((pin) => pin.serviceName !== nameOf(service) || pin.slot !== task.slot)
    .flatMap((pin) =>
      pin.mounts
        .filter((mount) => holdsDatabase(mount) || declaresDatabase(service))
        .map((mount) => ({ name: pin.serviceName, pin, mount, version: writingVersion(pin, mount, view) })),
    );
  const all = [...pinned, ...unpinnedRivals(use, nodeId, pins, view)];
  const reported = [...pins.flatMap(({ mounts }) => mounts), ...all.map(({ mount }) => mount)].filter(
    ({ server, isPresumed }) => server !== "" && !isPresumed,
  );
  const isReported = ({ target, subpath }: PinnedMount) =>
    reported.some((it) => it.target === target && it.subpath === subpath);
  return all.filter((rival) => isSameDatabase(use, rival, isReported(rival.mount), view));
}

/** Whether a task has to leave the mount to the rival. */
export function isWriting({ name, mount, version }: Rival, { task, service }: MountUse, view: Reader): boolean {
  const owner = view.byName("service", name);
  const isCopied =
    declaresDatabase(service) && mount.server === "" && mount.program === programKey(pinnedModel(task, service));
  if (!version || !(mount.isWriter || isCopied)) return false;
  return !owner || owner.id === service.id || !allowsMultipleWriters(owner);
}

/** Says why the task must stay off the node. */
export function writerWaitOn(nodeId: string, task: Task, service: Service, view: Reader): string | undefined {
  for (const storage of allowsMultipleWriters(service) ? [] : coveredStorage(task, service)) {
    const pin = slotPin(task, service, storage.source, view);
    const own = pin?.nodeId === nodeId ? mountOfPin(pin, storage) : undefined;
    if (!storage.writable || own?.isWriter || onlyShares(own, task)) continue;
    const use = { task, service, storage };
    const writer = rivalsOn(nodeId, use, view).find((rival) => isWriting(rival, use, view));
    if (!writer) continue;
    const { name, version } = writer;
    if (!view.byName("service", name)) return `waiting for the removed service ${name} to stop`;
    const data = `the database in ${storageName(storage.source)} on ${nodeNameOf(view.get("node", nodeId)) || writer.pin?.hostname}`;
    const advice = "If several writers are safe, set the label skein.placement.writers=multiple";
    return name === nameOf(service)
      ? `waiting for ${name}.${version?.slot}, which writes to ${data}. A cluster needs a node for each replica, and the label skein.replica.volumes=separate. ${advice}`
      : `waiting for service ${name}, which writes to ${data}. If this service replaces it, run 'docker service rm ${name}'. ` +
          `${advice}, or run 'skein service pin --multiple-writers ${nameOf(service)}'`;
  }
  return undefined;
}

/** Says why the task can start on none of the nodes to which it is bound. */
export function writerWait(
  task: Task,
  service: Service,
  bound: readonly VolumePin[][],
  view: Reader,
): string | undefined {
  const nodeIds = new Set(bound.flat().map(({ nodeId }) => nodeId));
  const waits = [...nodeIds].map((nodeId) => writerWaitOn(nodeId, task, service, view));
  return waits.includes(undefined) ? undefined : waits[0];
}

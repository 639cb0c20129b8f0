/**
 * A database's one replica stays one: a second would write beside it, or serve under its name without its data. This module
 * is pure.
 */
import type { Service, Task, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { isDerivedVolumeName } from "../../../../specs/compose-services.ts";
import { nameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import { storageName, type TaskStorage, writtenStorage } from "../../../../volumes/storage.ts";
import { isJob } from "../../../common/tasks.ts";
import {
  allowsMultipleWriters,
  coveredStorage,
  declaresDatabase,
  looseDirectories,
  modelTask,
  pinnedModel,
} from "../../records/pinned.ts";
import { pinsOfName } from "../../records/volume.ts";
import { mayBeCluster, pinnedSources, precedingSlots, sharesVolumesWithReplicas } from "../pins/pins.ts";
import { commandServer, mountOfPin, onlyShares, slotPin } from "./servers.ts";

/** Whether the user has said that each replica has its own volumes. */
export const separatesReplicas = (service: Service, task = modelTask(service)): boolean =>
  service.spec?.annotations?.labels["skein.replica.volumes"] === "separate" ||
  pinnedModel(task, service).spec?.placement?.maxReplicas === 1n;

const firstReplica = (task: Task, service: Service, view: Reader): Task => ({
  ...pinnedModel(task, service),
  slot: precedingSlots(service, view)[0] ?? 1n,
});

/** The mounts on which the service's first replica has a database, or may have one. */
export function databaseMounts(task: Task, service: Service, view: Reader) {
  const first = firstReplica(task, service, view);
  const loose = looseDirectories(first, service);
  return coveredStorage(first, service).flatMap((storage) => {
    if (!storage.writable || loose.includes(storage.source)) return [];
    const mount = mountOfPin(slotPin(first, service, storage.source, view), storage);
    const isSeen = declaresDatabase(service) || Boolean(mount?.server && !mount.isPresumed);
    const isLikely = isSeen || (!onlyShares(mount, first) && Boolean(mount?.server || commandServer(first)));
    return isLikely || mount?.isWriter ? { storage, isSeen, isLikely } : [];
  });
}

/** Says why the task must wait if it is not its service's first replica. */
export function furtherReplicaWait(task: Task, service: Service, view: Reader): string | undefined {
  if (isJob(service) || allowsMultipleWriters(service) || separatesReplicas(service, task)) return undefined;
  const sources = pinnedSources(task);
  if (sources.some((source) => slotPin(task, service, source, view))) return undefined;
  const first = firstReplica(task, service, view);
  const isNamedBySlot = ({ source, mount }: TaskStorage) =>
    !sources.includes(source) && mount.source.includes("{{") && !isDerivedVolumeName(mount.source);
  const hasSlotNames = writtenStorage(first).some(isNamedBySlot);
  const isCluster = mayBeCluster(service, first, view);
  const found = databaseMounts(task, service, view).find(({ storage, isSeen, isLikely }) => {
    if (isNamedBySlot(storage) || (hasSlotNames && !isSeen)) return false;
    const joins = sharesVolumesWithReplicas(first) && storage.isLocalVolume && sources.includes(storage.source);
    return !isCluster || (joins && isLikely);
  });
  if (!found) return undefined;
  return (
    `waiting, because ${nameOf(service)} has had only one replica on the database in ${storageName(found.storage.source)}, ` +
    "and a second would corrupt it or start without its data. For a cluster, set the label skein.replica.volumes=separate. " +
    "For files such as uploads, never for a database, set skein.placement.writers=multiple"
  );
}

/** Whether the service has a replica that comes before the task's slot. */
export function isFurtherReplica({ slot }: Task, service: Service, view: Reader): boolean {
  const preceding = precedingSlots(service, view);
  if (slot === (preceding[0] ?? 1n)) return false;
  const comesFirst = (other: bigint) => preceding.includes(other) || other < slot;
  const tasks = view.tasksOfService(service.id);
  return tasks.some((other) => other.slot !== slot && other.desiredState < TaskState.REMOVE && comesFirst(other.slot));
}

/** The pin of a lower slot whose volume the task's slot still shares, although the user keeps the replicas separate. */
export function unseparatedPin(task: Task, service: Service, view: Reader): VolumePin | undefined {
  const pins = separatesReplicas(service, task) && !isJob(service) ? pinsOfName(nameOf(service), view) : [];
  const written = writtenStorage(task).flatMap(({ source, isLocalVolume }) => (isLocalVolume ? source : []));
  const own = pins.filter(
    ({ slot, source, nodeId }) => slot === task.slot && nodeId !== "" && written.includes(source),
  );
  return pins.find(
    (pin) => pin.slot < task.slot && own.some(({ source, nodeId }) => source === pin.source && nodeId === pin.nodeId),
  );
}

export function separationWait(task: Task, service: Service, view: Reader): string | undefined {
  const pin = unseparatedPin(task, service, view);
  const slot = `${nameOf(service)}.${task.slot}`;
  return (
    pin &&
    `waiting, because ${slot} shares volume ${pin.source} with ${pin.serviceName}.${pin.slot}, although the replicas are to be ` +
      `separate. To give it an empty volume on another node, run 'skein service release ${slot}'`
  );
}

/** A slot that ran is restarted even if it is not separate yet. Only a task with a new version waits. */
export function replicaWait(task: Task, service: Service, view: Reader): string | undefined {
  if (!isFurtherReplica(task, service, view)) return undefined;
  const isRestart = task.predecessor !== undefined && !task.displaces;
  return furtherReplicaWait(task, service, view) ?? (isRestart ? undefined : separationWait(task, service, view));
}

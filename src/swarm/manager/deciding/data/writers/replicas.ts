/**
 * One replica stays one: a second would write beside a database, or serve under its name without its data. This module
 * is pure.
 */
import type { PinRecord, Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { isDerivedVolumeName } from "../../../../specs/compose-services.ts";
import { nameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import type { Transaction } from "../../../../store/transaction.ts";
import { isBindPath, storageName } from "../../../../volumes/storage.ts";
import { isJob } from "../../../common/tasks.ts";
import { allowsMultipleWriters, modelTask } from "../pins/pinned.ts";
import { pinnedSources, precedingSlots } from "../pins/pins.ts";
import { pinRecordOf } from "../pins/records.ts";
import { admission, editWriters, listedAs } from "./admission.ts";
import { pinnedClaimsOf, writtenStorage } from "./programs.ts";

/** Whether the user has said that each replica has its own volumes. */
export const separatesReplicas = ({ spec }: Service): boolean =>
  spec?.annotations?.labels["skein.replica.volumes"] === "separate" || spec?.task?.placement?.maxReplicas === 1n;

function namesVolumesBySlot(service: Service): boolean {
  const named = writtenStorage(modelTask(service)).filter(
    ({ source, mount }) => !isBindPath(source) && !isDerivedVolumeName(mount.source),
  );
  const ofSecond = pinnedSources({ ...modelTask(service), slot: 2n });
  return named.length > 0 && named.every(({ source }) => !ofSecond.includes(source));
}

export const hasWrittenData = ({ pins }: PinRecord): boolean => pins.some((pin) => !pin.provisional);

/** Says why the task must wait if it is not its service's first replica. */
export function furtherReplicaWait(task: Task, service: Service, view: Reader): string | undefined {
  if (isJob(service) || allowsMultipleWriters(service) || separatesReplicas(service)) return undefined;
  const claim = pinnedClaimsOf(task, service).find((candidate) => {
    if (!hasWrittenData(pinRecordOf(candidate.source, view))) return false;
    const result = admission(service, candidate, view);
    // A service that waits for a writer will take its place.
    return (result.waitsFor ? listedAs(result.waitsFor, candidate, view) : result.entry)?.isSingle;
  });
  if (!claim || namesVolumesBySlot(service)) return undefined;
  return (
    `waiting, because ${nameOf(service)} has had only one replica on ${storageName(claim.source)}, and a second ` +
    "would corrupt a database or start without its data. For a cluster, set the label skein.replica.volumes=separate. " +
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

export const replicaWait = (task: Task, service: Service, view: Reader): string | undefined => {
  const wait = furtherReplicaWait(task, service, view);
  return wait && isFurtherReplica(task, service, view) ? wait : undefined;
};

/** Records that the service has a second replica, on the lists for which `applies` holds. */
export const endSingleReplica = (tx: Transaction, service: Service, applies: (record: PinRecord) => boolean): void =>
  editWriters(tx, nameOf(service), (writer, record) =>
    writer.isSingle && applies(record) ? { ...writer, isSingle: false } : writer,
  );

/**
 * Which services are pinned, and what their pins cover. By default that is what they write to a node's own disks: plain
 * volumes, which are named local volumes without options, and the directories and anonymous volumes that the service has
 * recorded. Other storage is often shared between nodes, so it needs the label or the command. This module is pure.
 */
import { posix } from "node:path";
import { create } from "@bufbuild/protobuf";
import { type KeptVolume, type Service, type Task, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { type Annotations, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { memoize } from "../../../../base/collections/memo.ts";
import { labelValue } from "../../../../base/labels/values.ts";
import { isOneOff } from "../../../specs/one-off.ts";
import { accessOf } from "../../../volumes/access.ts";
import {
  isBindPath,
  mountsOf,
  nodeStorageOf,
  pinnableStorageOf,
  type TaskStorage,
  writtenStorage,
} from "../../../volumes/storage.ts";
import { isGlobal } from "../../common/tasks.ts";

/** A task of the service's first slot, to examine its program and mounts. It is never stored. */
export const modelTask = memoize(
  (service: Service): Task =>
    create(TaskSchema, {
      serviceId: service.id,
      slot: 1n,
      serviceAnnotations: service.spec?.annotations ?? {},
      spec: service.spec?.task ?? {},
      desiredState: TaskState.READY,
      keptVolumes: keptVolumesOf(service),
    }),
);

export const keptVolumesOf = (service: Service): KeptVolume[] => (isPinTurnedOff(service) ? [] : service.keptVolumes);

/** 1 for a job or a global service. */
export const replicasOf = ({ spec }: Service): number =>
  spec?.mode.case === "replicated" ? Number(spec.mode.value.replicas) : 1;

/** Bounds the cost of a request. */
const MAX_MODELS = 100;

/** A task for each of the service's slots, or only for the first if no name of its storage depends on the slot. */
export const slotModels = memoize((service: Service): Task[] => {
  const first = modelTask(service);
  const hasTemplate = mountsOf(first).some(({ source }) => source.includes(".Task.Slot"));
  const length = hasTemplate ? Math.min(replicasOf(service), MAX_MODELS) : 1;
  return [first, ...Array.from({ length: length - 1 }, (_, at) => ({ ...first, slot: BigInt(at + 2) }))];
});

/** A global service's tasks never move, and a one-off or a job with `skein.volume.access` only follows the pins of others. */
export const canBePinned = (service: Service): boolean =>
  !isGlobal(service) && accessOf(service.spec?.annotations) === "none" && !isOneOff(service.spec?.annotations);

export const hasPinLabel = (annotations: Annotations | undefined): boolean =>
  annotations?.labels["skein.placement.stay"] === "true";

/** The command `skein service pin` overrides the label, and so does `unpin`. */
export const isPinTurnedOff = (service: Service): boolean =>
  service.unpinned || (!service.pinned && service.spec?.annotations?.labels["skein.placement.stay"] === "false");

/** The spec of an external volume says nothing about its options, so the service records what nodes have reported. */
const hasOptions = ({ mount }: TaskStorage, service: Service): boolean =>
  Object.keys(mount.volumeOptions?.driverConfig?.options ?? {}).length > 0 ||
  service.volumesWithOptions.includes(mount.source);

export const plainVolumes = (task: Task, service: Service): TaskStorage[] =>
  pinnableStorageOf(task).filter((storage) => storage.isLocalVolume && !hasOptions(storage, service));

/** The bind mounts and the volumes with options that the task writes. Only its node knows whether they are local. */
export const writtenDirectories = (task: Task, service: Service): TaskStorage[] =>
  writtenStorage(task).filter(
    (storage) => isBindPath(storage.source) || (storage.isLocalVolume && hasOptions(storage, service)),
  );

export const writesPlainVolume = (task: Task, service: Service): boolean =>
  plainVolumes(task, service).some(({ writable }) => writable);

/** A mount's entry in the service's lists of directories. */
export const directoryKey = ({ mount, source }: TaskStorage): string =>
  isBindPath(source) ? posix.resolve("/", mount.source) : mount.source;

const localDirectories = (task: Task, service: Service): TaskStorage[] =>
  service.localDirectories.length > 0
    ? writtenDirectories(task, service).filter((storage) => service.localDirectories.includes(directoryKey(storage)))
    : [];

/** The models of the slots that keep an anonymous volume. */
const keepingModels = (service: Service): Task[] =>
  keptVolumesOf(service)
    .map(({ slot, name }) => ({ name, task: { ...modelTask(service), slot } }))
    .flatMap(({ name, task }) => (mountsOf(task).some(({ source }) => source === name) ? task : []));

const keepsVolumes = memoize((service: Service): boolean => keepingModels(service).length > 0);

const hasPinnedVolumes = (service: Service): boolean =>
  service.readsPinnedVolume || writesPlainVolume(modelTask(service), service) || keepsVolumes(service);

/** What pins a service: `skein service pin`, the label `skein.placement.stay`, or else its storage. */
export type PinOrigin = "command" | "label" | "default";

/** Uses the service's current labels, since changing one replaces no task. */
export const pinnedBy = memoize((service: Service): PinOrigin[] => {
  if (!canBePinned(service) || isPinTurnedOff(service)) return [];
  const origins: PinOrigin[] = service.pinned ? ["command"] : [];
  if (hasPinLabel(service.spec?.annotations)) origins.push("label");
  if (origins.length > 0) return origins;
  return hasPinnedVolumes(service) || localDirectories(modelTask(service), service).length > 0 ? ["default"] : [];
});

/** Whether the service is pinned, so that its slots stay on the nodes that have their data. */
export const stays = (service: Service): boolean => pinnedBy(service).length > 0;

export const staysByDefault = (service: Service): boolean => pinnedBy(service).includes("default");

export const staysByRequest = (service: Service): boolean => stays(service) && !staysByDefault(service);

/**
 * Whether the task must run where its data is. A release that mounts nothing to pin ends the service's pin, but a task of
 * the earlier version still needs its data.
 */
export function taskStays(task: Task, service: Service): boolean {
  if (stays(service)) return true;
  const hasData = writesPlainVolume(task, service) || localDirectories(task, service).length > 0;
  return hasData && canBePinned(service) && !isPinTurnedOff(service);
}

/** The first replica of the version that decides about the task's group and its fellow replicas. */
export const pinnedModel = (task: Task, service: Service): Task =>
  stays(service) ? modelTask(service) : { ...modelTask(service), spec: task.spec };

/** The task's storage that a pin covers. The task may be of an earlier version. */
export function coveredStorage(task: Task, service: Service): TaskStorage[] {
  if (!taskStays(task, service)) return [];
  if (staysByRequest(service)) return pinnableStorageOf(task);
  // A directory forms no group, so it does not pin the volumes that the service only reads.
  const volumes = hasPinnedVolumes(service) || writesPlainVolume(task, service) ? plainVolumes(task, service) : [];
  return [...volumes, ...localDirectories(task, service)];
}

/** The directories without a database that the default pin covers. They yield to a volume, and to a move. */
export const looseDirectories = (task: Task, service: Service): string[] =>
  (taskStays(task, service) && !staysByRequest(service) ? localDirectories(task, service) : []).flatMap((storage) =>
    service.databaseDirectories.includes(directoryKey(storage)) ? [] : storage.source,
  );

export const allowsMultipleWriters = (service: Service): boolean =>
  service.multipleWriters || labelValue(service.spec?.annotations?.labels, "skein.placement.writers") === "multiple";

/** Whether the user has said that the service's pinned storage holds a database. */
export const declaresDatabase = (service: Service): boolean =>
  !service.multipleWriters && service.spec?.annotations?.labels["skein.placement.writers"] === "single";

/** Whether the task writes to pinned storage, and its service has not allowed multiple writers. */
export function mustWriteAlone(task: Task, service: Service): boolean {
  const loose = looseDirectories(task, service);
  const isGuarded = ({ source, writable }: TaskStorage) => writable && !loose.includes(source);
  return !allowsMultipleWriters(service) && coveredStorage(task, service).some(isGuarded);
}

/** Such a service is updated stop-first, whatever its spec says. */
export const needsSingleWriter = (service: Service): boolean =>
  mustWriteAlone(modelTask(service), service) || keepsVolumes(service);

/** What the task writes to on its node without a pin of its service. */
export function uncoveredStorage(task: Task, service: Service): TaskStorage[] {
  const covered = stays(service) ? coveredStorage(task, service).map(({ source }) => source) : [];
  return nodeStorageOf(task).filter(({ source, writable }) => writable && !covered.includes(source));
}

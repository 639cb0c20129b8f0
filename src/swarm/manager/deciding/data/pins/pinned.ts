/**
 * Which services are pinned, and what their pins cover. By default that is their plain volumes: named local volumes
 * without options. Other storage is often shared between nodes, so it needs the label or the command. This module is
 * pure.
 */
import { create } from "@bufbuild/protobuf";
import { type Service, type Task, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { type Annotations, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { memoize } from "../../../../../base/collections/memo.ts";
import { labelValue } from "../../../../../base/labels/values.ts";
import { isOneOff } from "../../../../specs/one-off.ts";
import { accessOf } from "../../../../volumes/access.ts";
import { type TaskStorage, nodeStorageOf, pinnableStorageOf } from "../../../../volumes/storage.ts";
import { isGlobal } from "../../../common/tasks.ts";

/** A task of the service's first slot, to examine its program and mounts. It is never stored. */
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

/** A global service's tasks never move, and a one-off or a job with `skein.volume.access` only follows the pins of others. */
export const canBePinned = (service: Service): boolean =>
  !isGlobal(service) && accessOf(service.spec?.annotations) === "none" && !isOneOff(service.spec?.annotations);

export const hasPinLabel = (annotations: Annotations | undefined): boolean =>
  annotations?.labels["skein.placement.stay"] === "true";

/** The command `skein service pin` overrides the label, and so does `unpin`. */
export const isPinTurnedOff = (service: Service): boolean =>
  service.unpinned || (!service.pinned && service.spec?.annotations?.labels["skein.placement.stay"] === "false");

/** The spec of an external volume says nothing about its options, so the service records what nodes have reported. */
export const plainVolumes = (task: Task, service: Service): TaskStorage[] =>
  pinnableStorageOf(task).filter(
    ({ isLocalVolume, mount }) =>
      isLocalVolume &&
      Object.keys(mount.volumeOptions?.driverConfig?.options ?? {}).length === 0 &&
      !service.volumesWithOptions.includes(mount.source),
  );

export const writesPlainVolume = (task: Task, service: Service): boolean =>
  plainVolumes(task, service).some(({ writable }) => writable);

/** What pins a service: `skein service pin`, the label `skein.placement.stay`, or else its plain volumes. */
export type PinOrigin = "command" | "label" | "default";

/** Uses the service's current labels, since changing one replaces no task. */
export const pinnedBy = memoize((service: Service): PinOrigin[] => {
  if (!canBePinned(service) || isPinTurnedOff(service)) return [];
  const origins: PinOrigin[] = service.pinned ? ["command"] : [];
  if (hasPinLabel(service.spec?.annotations)) origins.push("label");
  if (origins.length > 0) return origins;
  return service.readsPinnedVolume || writesPlainVolume(modelTask(service), service) ? ["default"] : [];
});

/** Whether the service is pinned, so that its slots stay on the nodes that have their data. */
export const stays = (service: Service): boolean => pinnedBy(service).length > 0;

export const staysByDefault = (service: Service): boolean => pinnedBy(service).includes("default");

export const staysByRequest = (service: Service): boolean => stays(service) && !staysByDefault(service);

/**
 * The service as it places this task. A release that mounts nothing to pin ends the pin, but a task of the earlier version
 * still needs its data.
 */
export function serviceForTask(task: Task, service: Service): Service {
  if (stays(service) || !service.spec || !writesPlainVolume(task, service)) return service;
  const earlier = { ...service, spec: { ...service.spec, task: task.spec } };
  return stays(earlier) ? earlier : service;
}

/** The task's storage that the service's pin covers. The task may be of an earlier version. */
export function coveredStorage(task: Task, service: Service): TaskStorage[] {
  if (!stays(service)) return [];
  return staysByDefault(service) ? plainVolumes(task, service) : pinnableStorageOf(task);
}

export const allowsMultipleWriters = (service: Service): boolean =>
  service.multipleWriters || labelValue(service.spec?.annotations?.labels, "skein.placement.writers") === "multiple";

/** Whether the task writes to pinned storage, and its service has not allowed multiple writers. */
export const mustWriteAlone = (task: Task, service: Service): boolean =>
  !allowsMultipleWriters(service) && coveredStorage(task, service).some(({ writable }) => writable);

/** Such a service is updated stop-first, whatever its spec says. */
export const needsSingleWriter = (service: Service): boolean => mustWriteAlone(modelTask(service), service);

/** What the task writes to on its node without a pin. */
export function uncoveredStorage(task: Task, service: Service): TaskStorage[] {
  const covered = coveredStorage(task, service).map(({ source }) => source);
  return nodeStorageOf(task).filter(({ source, writable }) => writable && !covered.includes(source));
}

/**
 * Defines which of a task's mounts count as state. Failover, updates, drains and rebalancing share this definition.
 *
 * State is a writable volume, declared by the service or the image, or a writable bind mount of a file or directory.
 * The container's layer, tmpfs mounts and sockets are not state. State that a replacement task would reuse needs a
 * single writer (`isStateful`). State that belongs to one task delays nothing, but is lost with that task
 * (`stateLostByMove`).
 */
import { posix } from "node:path";
import { create } from "@bufbuild/protobuf";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import {
  type Mount,
  Mount_Type,
  MountSchema,
  type NodeDescription,
  NodeDescriptionSchema,
} from "#proto/docker/swarmkit/types_pb.js";
import { memoize } from "../../base/collections/memo.ts";
import { networkFileSystems } from "../../base/storage/network-file-systems.ts";
import { expand } from "../../base/template.ts";
import { templateContext } from "../specs/templates.ts";

export interface TaskStorage {
  readonly mount: Mount;
  /** A volume's name, or the absolute path of a bind mount. */
  readonly source: string;
  /** The normalized path in the container. */
  readonly target: string;
  readonly writable: boolean;
  /** A volume on the node's own disks: the same name on another node is different data. */
  readonly isLocalVolume: boolean;
}

/** The paths that are assumed to be sockets until the task's node reports which ones are. Docker's nodes never do. */
const wellKnownSockets = /\/(docker|containerd|skein)\.sock$/;

/** The mounts of a task's spec, with the anonymous volumes that its slot keeps as named ones. */
export function withKeptVolumes({ keptVolumes, slot }: Task, mounts: Mount[]): Mount[] {
  let result = mounts;
  for (const { name, target } of keptVolumes.filter((volume) => volume.slot === slot)) {
    const declared = mounts.find((mount) => posix.resolve("/", mount.target) === target);
    if (declared && (declared.source !== "" || declared.type !== Mount_Type.VOLUME)) continue;
    // If the node has to create it, as after a release, it is still one that a prune takes in the end.
    const volumeOptions = { labels: { "com.docker.volume.anonymous": "" } };
    const mount = declared ?? create(MountSchema, { type: Mount_Type.VOLUME, target, volumeOptions });
    result = [...result.filter((other) => other !== declared), { ...mount, source: name }];
  }
  return result;
}

export const mountsOf = (task: Task): Mount[] =>
  task.spec?.runtime.case === "container"
    ? withKeptVolumes(task, task.spec.runtime.value.mounts).filter(
        ({ type }) => type !== Mount_Type.TMPFS && type !== Mount_Type.NPIPE,
      )
    : [];

function holdsData({ status }: Task, { type, source, volumeOptions }: Mount): boolean {
  if (type !== Mount_Type.BIND) return volumeOptions?.driverConfig?.options.type !== "tmpfs";
  return !(status?.mounts ? status.mounts.specialFiles.includes(source) : wellKnownSockets.test(source));
}

/** The export, directory or disk that has a volume's data, whatever the volume's name. */
export const deviceOf = ({ volumeOptions }: Mount): string => volumeOptions?.driverConfig?.options.device ?? "";

/** Whether the next task gets the same storage. It does not if the storage is anonymous or named after its task. */
function isReused(task: Task, mount: Mount): boolean {
  const isStable = (name: string) =>
    name !== "" && expandedSource(task, name) === expandedSource({ ...task, id: `${task.id}-next` }, name);
  return isStable(mount.source) || isStable(deviceOf(mount));
}

const stateMounts = (task: Task): Mount[] =>
  mountsOf(task).filter((mount) => !mount.readonly && holdsData(task, mount));

/**
 * Whether the task has state that its replacement would reuse. Pass the old task and not the replacement, because only
 * the old task's node has reported its mounts.
 */
export const isStateful = (task: Task): boolean => stateMounts(task).some((mount) => isReused(task, mount));

/** Names state that a replacement on another node might not have, as in "volume data"; undefined if there is none. */
export function stateLostByMove(task: Task): string | undefined {
  const lost = stateMounts(task).find(
    (mount) => mount.type === Mount_Type.BIND || isLocalVolume(mount) || !isReused(task, mount),
  );
  if (lost) return lost.source === "" ? "an anonymous volume" : storageName(lost.source);
  const [target] = task.status?.mounts?.imageVolumes ?? [];
  return target && `the image's volume ${target}`;
}

/** Whether the image may declare volumes that the task's node has not reported: it runs Docker. */
export const hasUnknownState = ({ status }: Task): boolean => status?.mounts === undefined;

export function isLocalVolume({ type, volumeOptions }: Mount): boolean {
  const { name = "", options = {} } = volumeOptions?.driverConfig ?? {};
  return (
    type === Mount_Type.VOLUME && (name === "" || name === "local") && !networkFileSystems.test(options.type ?? "")
  );
}

/**
 * Expands the templates in a mount's source. Without `node`, the host name and platform expand to nothing. That is
 * enough for comparisons, because they are equal for all tasks that can share the mount.
 */
export function expandedSource(task: Task, source: string, node?: NodeDescription): string {
  if (!source.includes("{{")) return source;
  try {
    return expand(source, templateContext(task, node ?? create(NodeDescriptionSchema)));
  } catch {
    // The agent reports the error when it prepares the task.
    return source;
  }
}

/** The named volumes and bind mounts with data that other tasks can mount too, with templates expanded. */
export const storageOf: (task: Task) => readonly TaskStorage[] = memoize((task: Task) =>
  mountsOf(task).flatMap((mount) => {
    const source = expandedSource(task, mount.source);
    if (source === "" || !holdsData(task, mount) || !isReused(task, mount)) return [];
    return {
      mount,
      source: mount.type === Mount_Type.BIND ? posix.resolve("/", source) : source,
      target: posix.resolve("/", expandedSource(task, mount.target)),
      writable: !mount.readonly,
      isLocalVolume: isLocalVolume(mount),
    };
  }),
);

/**
 * The task's local volumes and writable bind mounts. Their names are expanded without a node ID, so that they are the
 * same for all tasks of a slot.
 */
export const nodeStorageOf = (task: Task): TaskStorage[] =>
  storageOf({ ...task, nodeId: "" }).filter(
    ({ source, writable, isLocalVolume }) => isLocalVolume || (writable && isBindPath(source)),
  );

/**
 * The storage that `skein.placement.stay` pins. It includes plugin volumes, because they may be on the node's disks
 * whatever scope the plugin reports.
 */
export const pinnableStorageOf = memoize((task: Task): TaskStorage[] =>
  storageOf({ ...task, nodeId: "" }).filter(
    ({ mount, source, writable, isLocalVolume }) =>
      isLocalVolume || isPluginVolume(mount) || (writable && isBindPath(source)),
  ),
);

export const writtenStorage = memoize((task: Task): TaskStorage[] =>
  pinnableStorageOf(task).filter(({ writable }) => writable),
);

export const isPluginVolume = ({ type, volumeOptions }: Mount): boolean =>
  type === Mount_Type.VOLUME && !["", "local"].includes(volumeOptions?.driverConfig?.name ?? "");

export const isBindPath = (source: string): boolean => source.startsWith("/");

/** The path on the host behind a bind mount or a local volume's device. It is empty for other storage. */
function hostPathOf({ source, mount, isLocalVolume }: TaskStorage): string {
  const path = isLocalVolume ? deviceOf(mount) : source;
  return isBindPath(path) ? posix.resolve(path) : "";
}

/** Whether two mounts lead to one path of a host, perhaps under different names. */
export const hasSameHostPath = (a: TaskStorage, b: TaskStorage): boolean =>
  hostPathOf(a) !== "" && hostPathOf(a) === hostPathOf(b);

/** "volume data" or "bind mount /srv/data", for messages. */
export const storageName = (source: string): string => `${isBindPath(source) ? "bind mount" : "volume"} ${source}`;

export const keepsVolumeAt = ({ keptVolumes }: Task, path: string): boolean =>
  keptVolumes.some(({ target }) => target === path);

/** Where a task has volumes that its replacement does not get: its own anonymous ones, and those of its image. */
export function anonymousPaths(task: Task): string[] {
  const own = stateMounts(task).filter((mount) => mount.type === Mount_Type.VOLUME && !isReused(task, mount));
  const ofImage = (task.status?.mounts?.imageVolumes ?? []).filter((path) => !keepsVolumeAt(task, path));
  return [...own.map(({ target }) => target), ...ofImage];
}

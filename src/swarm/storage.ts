/** The volumes and bind mounts of a task: what can outlive it, and be shared with other tasks of its node. Pure. */
import { posix } from "node:path";
import { create } from "@bufbuild/protobuf";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { type Mount, Mount_Type, NodeDescriptionSchema } from "#proto/docker/swarmkit/types_pb.js";
import { memoize } from "../base/collections/memo.ts";
import { expand } from "../base/template.ts";
import { templateContext } from "./templates.ts";

export interface TaskStorage {
  /** A volume's name, or the absolute path of a bind mount. */
  readonly source: string;
  readonly writable: boolean;
  /** A volume on the node's own disks: the same name on another node is different data. */
  readonly isLocalVolume: boolean;
}

const networkFileSystems = /^(nfs\d*|cifs|smb\d*|ceph|glusterfs|lustre|9p|davfs|fuse(\..+)?)$/;

export const mountsOf = ({ spec }: Task): Mount[] =>
  spec?.runtime.case === "container"
    ? spec.runtime.value.mounts.filter(({ type }) => type !== Mount_Type.TMPFS && type !== Mount_Type.NPIPE)
    : [];

/** Whether the task has a writable volume (also an anonymous one) or bind mount. */
export const isStateful = (task: Task): boolean => mountsOf(task).some(({ readonly }) => !readonly);

export function isLocalVolume({ type, volumeOptions }: Mount): boolean {
  const { name = "", options = {} } = volumeOptions?.driverConfig ?? {};
  return (
    type === Mount_Type.VOLUME && (name === "" || name === "local") && !networkFileSystems.test(options.type ?? "")
  );
}

/** The node's host name and platform expand to nothing: they are the same for all tasks that can share the mount. */
function expandedSource(task: Task, source: string): string {
  if (!source.includes("{{")) return source;
  try {
    return expand(source, templateContext(task, create(NodeDescriptionSchema)));
  } catch {
    // The agent reports the error when it prepares the task.
    return source;
  }
}

/** Named volumes and bind mounts, with templates expanded. */
export const storageOf: (task: Task) => readonly TaskStorage[] = memoize((task: Task) =>
  mountsOf(task).flatMap((mount) => {
    const source = expandedSource(task, mount.source);
    if (source === "") return [];
    return {
      source: mount.type === Mount_Type.BIND ? posix.resolve("/", source) : source,
      writable: !mount.readonly,
      isLocalVolume: isLocalVolume(mount),
    };
  }),
);

/** "volume data" or "bind mount /srv/data", for messages. */
export const storageName = (source: string): string => `${source.startsWith("/") ? "bind mount" : "volume"} ${source}`;

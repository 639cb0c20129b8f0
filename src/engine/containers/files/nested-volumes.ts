/**
 * Finds files in running tasks' anonymous volumes, which are lost when the task is replaced. A `VOLUME` in an image
 * becomes an anonymous volume unless something is mounted at exactly that path, or the task was created with a pinned
 * volume above it. Any other mount at a parent or child path does not receive those files, although the user may believe so.
 */
import { posix } from "node:path";
import { isWithin } from "../../../kernel/mounts/mount-table.ts";
import { raw, rawOf, rawPath } from "../../../runtime/paths/byte-paths.ts";
import { lstatIfAny } from "../../../runtime/paths/calls.ts";
import { findInRoot } from "../../../runtime/paths/open-in-root.ts";
import type { NestedVolume, WrittenAnonymousVolume } from "../../../swarm/calls/check-calls.ts";
import type { EngineContext } from "../../context.ts";
import { hasFile } from "../../files/find-file.ts";
import type { ContainerRecord, MountPoint } from "../../store/container-record.ts";
import { exceptMountPoints } from "./mount-point-files.ts";

/** Whether a volume comes from the image's `VOLUME`. Anonymous volumes that the service declares are intentional. */
const isOfImage = ({ type, fromMounts }: MountPoint): boolean => type === "volume" && !fromMounts;
const keepsData = ({ type, rw, fromMounts, own }: MountPoint): boolean => type !== "tmpfs" && rw && fromMounts && !own;

/** Whether a volume has a file that was not copied from the image. Copied files have the image's size and mtime. */
function isWritten(ctx: EngineContext, volume: string, root: string, target: string): Promise<boolean> {
  const isData = exceptMountPoints(ctx, volume);
  return hasFile(volume, (path, now) => {
    if (!isData(path, now)) return false;
    using parent = findInRoot(root, Buffer.from(`${rawOf(target)}/${posix.dirname(path)}`, "latin1"));
    const before = parent && lstatIfAny(parent.entry(rawPath.basename(path)));
    return !before || now.size !== before.size || now.mtimeMs !== before.mtimeMs;
  });
}

const taskIdLabel = ({ config }: ContainerRecord): string => config.Labels["com.docker.swarm.task.id"] ?? "";

async function hasWrittenTo(ctx: EngineContext, { id }: ContainerRecord, { source, target }: MountPoint) {
  if (!(await hasFile(source))) return false;
  return await ctx.runtime.withLayers(id, (root) => isWritten(ctx, source, root, target));
}

/** Whether a mount is a plain local volume. Only these are searched, because a network file system may block. */
function isOnOwnDisk(ctx: EngineContext, { type, name }: MountPoint): boolean {
  const volume = type === "volume" ? ctx.volumes.find(name) : undefined;
  return volume !== undefined && !volume.plugin && !volume.options.type;
}

/**
 * Returns a volume mounted below `path` if all such volumes are empty, which suggests that the application writes its
 * data next to them. If any has files, the layout is deliberate. WordPress, for example, keeps its data in a volume
 * below and unpacks only its program into the anonymous volume.
 */
async function unusedVolumeBelow(ctx: EngineContext, mounts: readonly MountPoint[], path: string) {
  const below = mounts.filter((mount) => isWithin(mount.target, path) && isOnOwnDisk(ctx, mount));
  for (const { source } of below)
    if (await hasFile(source, exceptMountPoints(ctx, source), [raw`lost+found`])) return undefined;
  return below[0];
}

async function nestedIn(ctx: EngineContext, record: ContainerRecord): Promise<NestedVolume[]> {
  const found: NestedVolume[] = [];
  const kept = record.mounts.filter(keepsData).sort((a, b) => b.target.length - a.target.length);
  for (const mount of record.mounts.filter(isOfImage)) {
    const outer = kept.find(({ target }) => isWithin(mount.target, target));
    const intended = outer ?? (await unusedVolumeBelow(ctx, kept, mount.target));
    if (!intended || !(await hasWrittenTo(ctx, record, mount))) continue;
    found.push({
      taskId: taskIdLabel(record),
      path: mount.target,
      parent: intended.name || intended.source,
      volume: mount.name,
      ...(!outer && { isAboveMount: true }),
    });
  }
  return found;
}

async function writtenIn(ctx: EngineContext, record: ContainerRecord): Promise<WrittenAnonymousVolume[]> {
  const found: WrittenAnonymousVolume[] = [];
  for (const mount of record.mounts) {
    const isAnonymous = (isOfImage(mount) || mount.own) && isOnOwnDisk(ctx, mount);
    if (!isAnonymous || !(await hasWrittenTo(ctx, record, mount))) continue;
    found.push({ taskId: taskIdLabel(record), path: mount.target, volume: mount.name });
  }
  return found;
}

async function searchRunningTasks<T>(ctx: EngineContext, search: (record: ContainerRecord) => Promise<T[]>) {
  const found: T[] = [];
  for (const container of ctx.registry.all()) {
    if (!container.record.task || !container.up) continue;
    try {
      found.push(...(await search(container.record)));
    } catch (error) {
      // Ignore the error if the container has stopped or was removed during the search.
      if (container.up) throw error;
    }
  }
  return found;
}

/**
 * Lists the anonymous volumes whose files were evidently meant for another mount. A volume move or a job that would
 * lose these files needs the user's consent.
 */
export const nestedVolumes = (ctx: EngineContext): Promise<NestedVolume[]> =>
  searchRunningTasks(ctx, (record) => nestedIn(ctx, record));

/** Every anonymous volume that a running task has written to. */
export const writtenAnonymousVolumes = (ctx: EngineContext): Promise<WrittenAnonymousVolume[]> =>
  searchRunningTasks(ctx, (record) => writtenIn(ctx, record));

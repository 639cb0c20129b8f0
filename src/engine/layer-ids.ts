/**
 * Imitates the files through which cAdvisor finds a Docker container's writable layer. cAdvisor skips a container
 * unless the data root has `image/overlay2/layerdb/mounts/ID/mount-id`, and logs errors unless it has
 * `overlay2/MOUNT-ID/diff`.
 *
 * `image` is a symlink, so that it is not mistaken for Docker's data. All symlinks are relative, because cAdvisor's
 * container sees the host's files below /rootfs.
 */
import { mkdirSync, readlinkSync, realpathSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { basename, dirname, join, relative } from "node:path";
import type { Logger } from "../base/log.ts";
import { readFileIfAny } from "../base/storage/file.ts";

/** All containers share one empty layer directory, because cAdvisor would not follow a symlink to the real one. */
const MOUNT_ID = "empty";
const TARGET = "layer-ids";

/** Whether `image` in this data root is the link that `publishLayerIds` creates. */
export function hasLayerIdLink(dataRoot: string): boolean {
  try {
    return basename(readlinkSync(join(dataRoot, "image"))) === TARGET;
  } catch {
    return false;
  }
}

/** Creates the symlinks. Disposal removes `image` again. Never throws, because the daemon must start on a full disk. */
export function publishLayerIds(dataRoot: string, runDir: string, log: Logger): Disposable {
  const link = join(dataRoot, "image");
  const withdraw = () => {
    if (hasLayerIdLink(dataRoot)) rmSync(link);
  };
  const attempt = (work: () => void, failure: string) => {
    try {
      work();
    } catch (error) {
      log.warn(failure, { error });
    }
  };
  attempt(() => {
    const target = join(realpathSync(runDir), TARGET);
    const mounts = join(target, "overlay2/layerdb/mounts");
    mkdirSync(dirname(mounts), { recursive: true, mode: 0o700 });
    rmSync(mounts, { force: true });
    symlinkSync(relative(dirname(mounts), join(dataRoot, "containers")), mounts);
    mkdirSync(join(dataRoot, "overlay2", MOUNT_ID, "diff"), { recursive: true, mode: 0o700 });
    withdraw();
    symlinkSync(relative(realpathSync(dataRoot), target), link);
  }, `failed to create ${link}; cAdvisor will report no containers`);
  return { [Symbol.dispose]: () => attempt(withdraw, `failed to remove ${link}`) };
}

/** Writes `mount-id` into a container's directory. Never throws, because the container can run without the file. */
export function writeLayerId(dir: string, log: Logger): void {
  const path = join(dir, "mount-id");
  try {
    // Compare the content, because a power loss can leave the file empty.
    if (readFileIfAny(path) !== MOUNT_ID) writeFileSync(path, MOUNT_ID);
  } catch (error) {
    log.warn(`failed to write ${path}; cAdvisor will not report the container`, { error });
  }
}

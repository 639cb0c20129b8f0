/**
 * The files by which cAdvisor finds a container's writable layer. It skips a container without
 * `image/overlay2/layerdb/mounts/ID/mount-id` in the data root, and logs errors without `overlay2/MOUNT-ID/diff`.
 *
 * Earlier versions take `image/overlay2` for a sign of Docker's data and refuse to start, so that path must resolve only
 * while this daemon runs, however it ends. `image` is therefore a link that leads through the daemon's directory in /proc,
 * which an exit removes, into the run directory, which a reboot empties. All links are relative, because cAdvisor's
 * container has the host's files below /rootfs.
 */
import { mkdirSync, readlinkSync, realpathSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { dirname, join, relative } from "node:path";
import type { Logger } from "../base/log.ts";
import { readFileIfAny } from "../base/storage/file.ts";

/** All containers share one empty directory: cAdvisor would not follow a link to containerd's. */
const MOUNT_ID = "empty";
const TARGET = "layer-ids";

/** Whether `image` in this data root is the link that `publishLayerIds` creates. */
export function hasLayerIdLink(dataRoot: string): boolean {
  try {
    return new RegExp(`^(\\.\\./)*proc/\\d+/\\.\\./\\.\\./.*${TARGET}$`).test(readlinkSync(join(dataRoot, "image")));
  } catch {
    return false;
  }
}

/** Never throws: the daemon must start on a full disk. */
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
    symlinkSync(`${relative(dataRoot, realpathSync("/proc/self"))}/../..${target}`, link);
  }, `failed to create ${link}; cAdvisor will report no containers`);
  return { [Symbol.dispose]: () => attempt(withdraw, `failed to remove ${link}`) };
}

/** `dir` is the container's directory. Never throws: a container runs without the file. */
export function writeLayerId(dir: string, log: Logger): void {
  const path = join(dir, "mount-id");
  try {
    // A power loss can leave it empty.
    if (readFileIfAny(path) !== MOUNT_ID) writeFileSync(path, MOUNT_ID);
  } catch (error) {
    log.warn(`failed to write ${path}; cAdvisor will not report the container`, { error });
  }
}

/**
 * Protects the host's /dev/null. The shim opens it for an exec without stdin, and runc and crun before 1.31 pass it on.
 * Root in the container could then change its mode or owner, and lock the whole host out of it. A pipe is no substitute,
 * because programs inspect their stdin.
 */
import {
  chmodSync,
  chownSync,
  closeSync,
  mkdirSync,
  openSync,
  rmdirSync,
  rmSync,
  statSync,
  symlinkSync,
} from "node:fs";
import { messageOf } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import { makeReadOnly, mountWith, unmount } from "../../kernel/mounts/mount.ts";
import { makeNode } from "../libc.ts";
import { trustedPath } from "../paths/byte-paths.ts";

const PATH = "/dev/null";
const MODE = 0o666;

/** Opens a null device of its own, on a read-only file system that is mounted nowhere. A process sees it as /dev/null. */
function openPrivateNull(dir: string): number {
  mkdirSync(dir, { recursive: true, mode: 0o700 });
  // A daemon may have crashed in this function.
  unmount(dir);
  mountWith("tmpfs", "skein-null", dir, ["size=4k"]);
  try {
    const { mode, rdev } = statSync(PATH);
    mkdirSync(`${dir}/dev`);
    makeNode(trustedPath(dir + PATH), mode, rdev);
    chmodSync(dir + PATH, MODE);
    makeReadOnly(dir);
    return openSync(dir + PATH, "r");
  } finally {
    unmount(dir);
    rmdirSync(dir);
  }
}

/**
 * Makes `link` lead to a null device that no process can change, until the result is disposed of. The runtimes' wrappers open
 * it. A daemon in a user namespace can create no device, but its containers cannot change the host's either.
 */
export function offerNullDevice(link: string, log: Logger): Disposable {
  const offer = new DisposableStack();
  const withdraw = () => rmSync(link, { force: true });
  try {
    withdraw();
    const fd = offer.adopt(openPrivateNull(`${link}.mount`), closeSync);
    symlinkSync(`/proc/${process.pid}/fd/${fd}`, link);
    offer.defer(withdraw);
  } catch (error) {
    log.info("failed to create a null device for execs; they get the host's", { error: messageOf(error) });
  }
  return offer;
}

/**
 * Restores the owner and mode of the host's device, which an exec still gets if its container's shim calls no current
 * wrapper. Never throws: if root cannot change the device, the exec could not either.
 */
export function restoreNullDevice(path = PATH): void {
  try {
    const { uid, gid, mode } = statSync(path);
    if (uid !== 0 || gid !== 0) chownSync(path, 0, 0);
    if ((mode & 0o7777) !== MODE) chmodSync(path, MODE);
  } catch {
    // Nothing was changed.
  }
}

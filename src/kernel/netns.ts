/**
 * Network namespaces. setns(2) moves the calling thread into a namespace for the duration of a synchronous function,
 * which takes 5 µs and needs no subprocess.
 *
 * A thread created in the meantime would stay in that namespace permanently, and libuv creates its pool on the first
 * asynchronous file operation. This module therefore starts such an operation when it loads.
 */
import { spawnSync } from "node:child_process";
import { closeSync, fstatSync, mkdirSync, openSync, stat, statfsSync, unlinkSync } from "node:fs";
import { dirname } from "node:path";
import { errnoOf } from "../base/errors.ts";
import { KernelError } from "./error.ts";
import * as libc from "./libc.ts";
import { bindMount, touch, unmount } from "./mounts/mount.ts";
import { openRtnl } from "./rtnl.ts";
import type { NetNs } from "./types.ts";

stat("/", () => {});

/** The calling thread's namespace. In a Worker, /proc/self would refer to the main thread's. */
const OWN = "/proc/thread-self/ns/net";
const NSFS_MAGIC = 0x6e736673;
const NS_GET_NSTYPE = 0xb703;

/** This thread's current namespace: that of the innermost `run`. */
let current = openSync(OWN, "r");

/** Switches namespace with `enter`, runs `fn`, and always switches back. */
function visit<T>(enter: () => void, fd: number, fn: () => T): T {
  const back = current;
  enter();
  current = fd;
  try {
    const result = fn();
    if (result instanceof Promise) throw new TypeError("NetNs.run requires a synchronous function");
    return result;
  } finally {
    current = back;
    restoreNamespace(back);
  }
}

function restoreNamespace(fd: number): void {
  try {
    libc.setns(fd, libc.CLONE_NEWNET);
  } catch (error) {
    // Every later socket would be created in the wrong namespace, so the process must not continue.
    process.stderr.write(`failed to return to the original network namespace; aborting: ${error}\n`);
    process.abort();
  }
}

class Handle implements NetNs {
  readonly fd: number;
  readonly inode: number;
  #open = true;

  constructor(fd: number) {
    this.fd = fd;
    this.inode = inodeOf(fd);
  }

  run<T>(fn: () => T): T {
    if (!this.#open) throw new KernelError("EBADF", "setns", "the handle is closed");
    if (current === this.fd) return fn();
    return visit(() => libc.setns(this.fd, libc.CLONE_NEWNET), this.fd, fn);
  }

  [Symbol.dispose](): void {
    if (!this.#open) return;
    this.#open = false;
    closeSync(this.fd);
  }
}

function inodeOf(fd: number): number {
  return fstatSync(fd).ino;
}

/** The eight-byte cookie by which BPF programs identify a namespace. It is unique until the next boot. */
export function cookieOf(ns: NetNs): Buffer {
  const SO_NETNS_COOKIE = 71;
  const fd = ns.run(() => libc.socket(libc.AF_INET, libc.SOCK_DGRAM, 0));
  try {
    return libc.getsockoptBytes(fd, libc.SOL_SOCKET, SO_NETNS_COOKIE, 8);
  } finally {
    libc.close(fd);
  }
}

/** The namespace that the calling thread is in. */
export function currentNetNs(): NetNs {
  return new Handle(openSync(OWN, "r"));
}

/** Wraps a namespace descriptor and takes ownership of it. */
export function adoptNetNs(fd: number): NetNs {
  return new Handle(fd);
}

/** Opens the namespace pinned at `path`, or `/proc/<pid>/ns/net`. Throws ENOENT or EINVAL if there is none. */
export function openNetNs(path: string): NetNs {
  let fd: number;
  try {
    fd = openSync(path, "r");
  } catch (error) {
    throw new KernelError(errnoOf(error) ?? "EIO", `open ${path}`);
  }
  if (!isNetNsFd(fd)) {
    closeSync(fd);
    throw new KernelError("EINVAL", `open ${path}`, "not a network namespace");
  }
  return new Handle(fd);
}

/**
 * Creates a namespace with lo up and pins it at `path`, creating the directory if necessary. Throws EEXIST if `path` is
 * already a namespace. A plain file that a reboot left there is reused.
 */
export function createNetNs(path: string): NetNs {
  if (isNetNs(path)) throw new KernelError("EEXIST", `create ${path}`, "is a network namespace already");
  mkdirSync(dirname(path), { recursive: true });
  touch(path);
  return newNetNs((own) => bindMount(own, path));
}

/** Creates an unpinned namespace for probes and tests. It lives as long as the handle or any socket in it. */
export function scratchNetNs(): NetNs {
  return newNetNs(() => {});
}

function newNetNs(inside: (own: string) => void): NetNs {
  return visit(
    () => libc.unshare(libc.CLONE_NEWNET),
    -1,
    () => {
      inside(OWN);
      using rtnl = openRtnl();
      rtnl.setLink(1, { up: true });
      return currentNetNs();
    },
  );
}

/** Unpins a namespace, which the kernel frees after its last user. A missing path is not an error. */
export function destroyNetNs(path: string): void {
  while (isNetNs(path)) unmount(path);
  try {
    unlinkSync(path);
  } catch (error) {
    if (errnoOf(error) === "EBUSY") removeHiddenPin(path);
    else if (errnoOf(error) !== "ENOENT") throw error;
  }
}

/**
 * Removes a pin that `ip netns add` has duplicated. That command bind-mounts the pin directory onto itself, which hides
 * the original mounts. Unlinking the file in a separate mount namespace, where the mounts are undone, makes the kernel
 * detach it everywhere.
 */
function removeHiddenPin(path: string): void {
  const script = 'while umount -l "$1"; do :; done; while umount -l "$0"; do :; done; exec rm -f "$0"';
  const { status } = spawnSync("unshare", ["--mount", "sh", "-c", script, path, dirname(path)], { stdio: "ignore" });
  if (status !== 0) throw new KernelError("EBUSY", `remove ${path}`, "it is mounted more than once");
}

/** Whether `path` is a pinned network namespace. */
export function isNetNs(path: string): boolean {
  try {
    if (statfsSync(path).type !== NSFS_MAGIC) return false;
  } catch (error) {
    if (errnoOf(error) === "ENOENT" || errnoOf(error) === "ENOTDIR") return false;
    throw error;
  }
  const fd = openSync(path, "r");
  try {
    return isNetNsFd(fd);
  } finally {
    closeSync(fd);
  }
}

function isNetNsFd(fd: number): boolean {
  try {
    return libc.ioctl(fd, NS_GET_NSTYPE, 0) === libc.CLONE_NEWNET;
  } catch {
    return false;
  }
}

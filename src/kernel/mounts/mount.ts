/** Mounts and unmounts with direct system calls. */
import { closeSync, openSync, readFileSync } from "node:fs";
import { open } from "node:fs/promises";
import { errnoOf } from "../../base/errors.ts";
import * as libc from "../libc.ts";
import { type MountLine, unescaped } from "./mount-table.ts";

const MS_RDONLY = 0x1;
const MS_REMOUNT = 0x20;
const MS_BIND = 0x1000;
const MS_REC = 0x4000;
const MS_PRIVATE = 0x40000;
const MS_SHARED = 0x100000;
const MNT_DETACH = 2;

const flagOf: Readonly<Record<string, number>> = {
  ro: MS_RDONLY,
  nosuid: 0x2,
  nodev: 0x4,
  noexec: 0x8,
  sync: 0x10,
  dirsync: 0x80,
  noatime: 0x400,
  nodiratime: 0x800,
  bind: MS_BIND,
  rbind: MS_BIND | MS_REC,
  relatime: 0x200000,
  strictatime: 0x1000000,
};
const defaults = new Set(["rw", "suid", "dev", "exec", "async", "atime", "diratime", "defaults"]);

/**
 * Mounts with options like those of `mount -o`. Generic options become flags, and the rest are passed to the file
 * system.
 */
export function mountWith(type: string, source: string, target: string, options: readonly string[]): void {
  let flags = 0;
  const data: string[] = [];
  for (const option of options) {
    const flag = Object.hasOwn(flagOf, option) ? flagOf[option] : undefined;
    if (flag !== undefined) flags |= flag;
    else if (!defaults.has(option)) data.push(option);
  }
  libc.mount(source, target, type, flags, data.join(","));
  // The kernel ignores the other flags of a bind mount until it is remounted.
  if (flags & MS_BIND && flags & MS_RDONLY) libc.mount("", target, "", flags | MS_REMOUNT, "");
}

/** Makes `source` (a file or a directory) appear at `target`, which must exist. */
export function bindMount(source: string, target: string, options: { recursive?: boolean; readOnly?: boolean } = {}) {
  const flags = MS_BIND | (options.recursive ? MS_REC : 0);
  libc.mount(source, target, "", flags, "");
  if (options.readOnly) makeReadOnly(target);
}

/** Keeps mounts below the source of this bind mount from appearing in it. */
export function makePrivate(target: string): void {
  libc.mount("", target, "", MS_PRIVATE, "");
}

/** Lets mounts below this one propagate between it and its later bind mounts. */
export function makeShared(target: string): void {
  libc.mount("", target, "", MS_SHARED, "");
}

/** Makes this mount read-only. Other mounts of the file system are unaffected. */
export function makeReadOnly(target: string): void {
  libc.mount("", target, "", MS_BIND | MS_REMOUNT | MS_RDONLY, "");
}

/**
 * Lazily unmounts `target` and its submounts; it is not an error if nothing is mounted. The mounts are made private
 * first. Under shared propagation, systemd's default, the kernel would otherwise also detach the submounts at a bind
 * mount's source, such as a user's disk.
 */
export function unmount(target: string): void {
  try {
    libc.mount("", target, "", MS_PRIVATE | MS_REC, "");
    libc.umount2(target, MNT_DETACH);
  } catch (error) {
    // EINVAL: not a mount point.
    const code = errnoOf(error);
    if (code !== "EINVAL" && code !== "ENOENT") throw error;
  }
}

/**
 * Like `unmount`, for a file system's last mount, whose teardown runs on a pool thread. A writable overlay first syncs
 * the whole underlying file system, including other processes' writes.
 */
export async function unmountAsync(target: string): Promise<void> {
  // The teardown happens when the last reference is closed, which is this one.
  await using _held = await open(target, "r").catch(() => undefined);
  unmount(target);
}

/**
 * Lists the mount points at or below a directory; stacked mounts appear once each. `dir` must not contain symlinks,
 * because it is only compared with the table, so that an unresponsive network file system is never accessed.
 */
export function mountPointsIn(dir: string, table = readFileSync("/proc/self/mountinfo", "utf8")): string[] {
  // A busy host has thousands of lines, so a substring filters them before parsing. It avoids whitespace and
  // backslashes, which the kernel escapes.
  const plain = dir.split(/[ \t\n\\]/).reduce((a, b) => (b.length > a.length ? b : a));
  return table
    .split("\n")
    .filter((line) => line.includes(plain))
    .map((line) => unescaped(line.split(" ")[4]))
    .filter((at) => at === dir || at.startsWith(`${dir}/`));
}

/** `path` must not contain symlinks. */
export const isMounted = (path: string): boolean => mountPointsIn(path).includes(path);

/** Unmounts all mounts that are stacked at `target`. */
export function unmountAll(target: string): void {
  for (const at of mountPointsIn(target)) if (at === target) unmount(at);
}

/**
 * Replaces the mounts at `places` in another mount namespace with `source`. The calling thread stays in that namespace,
 * so this is only for a dedicated subprocess.
 */
export function replaceMounts(source: string, namespace: number, places: readonly MountLine[]): void {
  const copies = places.map((place) => ({ ...place, copy: libc.cloneMount(source) }));
  // setns(2) refuses a thread that shares its root directory with other threads.
  libc.unshare(libc.CLONE_FS);
  libc.setns(namespace, libc.CLONE_NEWNS);
  for (const { at, isReadOnly, copy } of copies) {
    // An unlinked file cannot be a mount point, so the old mount is detached first.
    libc.umount2(at, MNT_DETACH);
    libc.attachMount(copy, at);
    libc.mount("", at, "", MS_PRIVATE, "");
    if (isReadOnly) makeReadOnly(at);
  }
}

/** Creates an empty file as a mount point, unless it exists. */
export function touch(path: string): void {
  closeSync(openSync(path, "a", 0o444));
}

/**
 * Runs `fn` with a path to a process's root directory. It holds the mount namespace open; otherwise the kernel would
 * tear down the mounts when the last process exits, and `fn` would see empty mount points.
 */
export async function withRootOf<T>(pid: number, fn: (path: string) => Promise<T>): Promise<T> {
  using held = new DisposableStack();
  held.adopt(openSync(`/proc/${pid}/ns/mnt`, "r"), closeSync);
  const root = held.adopt(openSync(`/proc/${pid}/root`, "r"), closeSync);
  return await fn(`/proc/self/fd/${root}`);
}

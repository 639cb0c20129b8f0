/** Mounts, by the system call itself. */
import { closeSync, openSync, readFileSync } from "node:fs";
import { open } from "node:fs/promises";
import { errnoOf } from "../../base/errors.ts";
import * as libc from "../libc.ts";
import { type MountLine, unescaped } from "./mount-table.ts";

const MS_RDONLY = 0x1;
const MS_REMOUNT = 0x20;
const MS_BIND = 0x1000;
const MS_REC = 0x4000;
const MS_MOVE = 0x2000;
const MS_PRIVATE = 0x40000;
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

/** As mount(8) takes its `-o`: words that are flags become flags, the rest is the file system's own. */
export function mountWith(type: string, source: string, target: string, options: readonly string[]): void {
  let flags = 0;
  const data: string[] = [];
  for (const option of options) {
    const flag = Object.hasOwn(flagOf, option) ? flagOf[option] : undefined;
    if (flag !== undefined) flags |= flag;
    else if (!defaults.has(option)) data.push(option);
  }
  libc.mount(source, target, type, flags, data.join(","));
  // The kernel ignores all other flags of a bind mount until it is mounted again.
  if (flags & MS_BIND && flags & MS_RDONLY) libc.mount("", target, "", flags | MS_REMOUNT, "");
}

/** Makes `source` (a file or a directory) appear at `target`, which must exist. */
export function bindMount(source: string, target: string, options: { recursive?: boolean; readOnly?: boolean } = {}) {
  const flags = MS_BIND | (options.recursive ? MS_REC : 0);
  libc.mount(source, target, "", flags, "");
  if (options.readOnly) makeReadOnly(target);
}

/** For those who reach a mount by this path; the file system itself stays as it is. */
export function makeReadOnly(target: string): void {
  libc.mount("", target, "", MS_BIND | MS_REMOUNT | MS_RDONLY, "");
}

/** Moves a mount to another directory; impossible below a shared mount, where it is bound there instead. */
export function moveMount(from: string, to: string): void {
  try {
    libc.mount(from, to, "", MS_MOVE, "");
  } catch (error) {
    if (errnoOf(error) !== "EINVAL") throw error;
    bindMount(from, to);
    unmount(from);
  }
}

/**
 * Detaches whatever is mounted at `target`, with what is mounted below; nothing there is no error. Where mounts are shared, as
 * systemd has them, the kernel would detach the latter at the source of a bind mount too: somebody's disk.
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
 * The same for a directory whose file system ends with this mount, which is waited for on another thread: an overlay that can be
 * written to first flushes the whole disk below it, whoever wrote there.
 */
export async function unmountAside(target: string): Promise<void> {
  // The last who has it ends it.
  await using _held = await open(target, "r").catch(() => undefined);
  unmount(target);
}

/**
 * Where something is mounted, at a directory or below it. `dir` is its path without links, as the kernel names it: so no
 * file server is asked, which may be the one that does not answer. What is mounted twice is there twice.
 */
export function mountPointsIn(dir: string, table = readFileSync("/proc/self/mountinfo", "utf8")): string[] {
  // Of the thousands of lines of a crowded host few are worth taking apart. The kernel writes blanks and backslashes otherwise.
  const plain = dir.split(/[ \t\n\\]/).reduce((a, b) => (b.length > a.length ? b : a));
  return table
    .split("\n")
    .filter((line) => line.includes(plain))
    .map((line) => unescaped(line.split(" ")[4]))
    .filter((at) => at === dir || at.startsWith(`${dir}/`));
}

/** `path` without links, as above. */
export const isMounted = (path: string): boolean => mountPointsIn(path).includes(path);

/** Unmounts until nothing is mounted at `target` itself: one thing may be mounted over another. */
export function unmountAll(target: string): void {
  for (const at of mountPointsIn(target)) if (at === target) unmount(at);
}

/**
 * Mounts `source` in the place of what is mounted at each of `places` of another mount namespace. The calling thread stays in that
 * namespace: for a process that does nothing else.
 */
export function replaceMounts(source: string, namespace: number, places: readonly MountLine[]): void {
  const copies = places.map((place) => ({ ...place, copy: libc.cloneMount(source) }));
  // A thread that shares its root with others may not go.
  libc.unshare(libc.CLONE_FS);
  libc.setns(namespace, libc.CLONE_NEWNS);
  for (const { at, isReadOnly, copy } of copies) {
    // Nothing can be mounted on a file that has lost its name.
    libc.umount2(at, MNT_DETACH);
    libc.attachMount(copy, at);
    libc.mount("", at, "", MS_PRIVATE, "");
    if (isReadOnly) makeReadOnly(at);
  }
}

/** Creates an empty file to mount on, if it is not there. */
export function touch(path: string): void {
  closeSync(openSync(path, "a", 0o444));
}

/**
 * Runs `fn` with the root of a process at a path. Its mount namespace is held meanwhile: with the last process the kernel would
 * take the mounts apart, and who walks on would find their empty places.
 */
export async function withRootOf<T>(pid: number, fn: (path: string) => Promise<T>): Promise<T> {
  using held = new DisposableStack();
  held.adopt(openSync(`/proc/${pid}/ns/mnt`, "r"), closeSync);
  const root = held.adopt(openSync(`/proc/${pid}/root`, "r"), closeSync);
  return await fn(`/proc/self/fd/${root}`);
}

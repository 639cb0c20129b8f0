/**
 * A container for the programs that a dedicated subprocess starts: no network, no other processes, few capabilities, and
 * only the files that it is given. Unlike a container of the runtime, it cannot outlive the daemon.
 */
import { closeSync, existsSync, mkdirSync, openSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { dirname } from "node:path";
import * as libc from "../libc.ts";
import { makeReadOnly, mountWith, touch } from "../mounts/mount.ts";

const MS_RDONLY = 0x1;
const MS_NOSUID = 0x2;
const MS_NODEV = 0x4;
const MS_NOEXEC = 0x8;
const MS_REMOUNT = 0x20;
const MS_BIND = 0x1000;
const MS_REC = 0x4000;
const MS_PRIVATE = 0x40000;
const MNT_DETACH = 2;
const PR_SET_PDEATHSIG = 1;
const PR_CAPBSET_DROP = 24;
const PR_SET_NO_NEW_PRIVS = 38;
const SIGKILL = 9;

const capabilityNumbers = {
  CHOWN: 0,
  DAC_OVERRIDE: 1,
  FOWNER: 3,
  FSETID: 4,
  SETGID: 6,
  SETUID: 7,
  SYS_CHROOT: 18,
  SYS_ADMIN: 21,
  MKNOD: 27,
  SETFCAP: 31,
} as const;

/** What the host's programs need to run. */
const systemPaths = ["/usr", "/bin", "/lib", "/lib64", "/etc/ld.so.cache"];

export interface SandboxSpec {
  /** The directory to work on. It is mounted at `at` without its submounts, and with `nodev` and `noexec`. */
  readonly data: { readonly path: string; readonly at: string; readonly isWritable: boolean };
  /** A second directory like `data`, which is always writable. */
  readonly output?: { readonly path: string; readonly at: string };
  /** Further paths of the host, read-only. */
  readonly programs: readonly string[];
  /** Files to create in the sandbox, as a map from path to content. */
  readonly files: Readonly<Record<string, string>>;
  readonly capabilities: readonly (keyof typeof capabilityNumbers)[];
}

/**
 * Makes the process that `start` creates the init of a new PID namespace. When it has exited, so has everything that it
 * started.
 */
export function asInit<T>(start: () => T): T {
  using held = new DisposableStack();
  const own = held.adopt(openSync("/proc/self/ns/pid", "r"), closeSync);
  const restore = () => libc.setns(own, libc.CLONE_NEWPID);
  // Test the return to our own namespace first, so that a refusal fails the call before anything has changed.
  restore();
  libc.unshare(libc.CLONE_NEWPID);
  held.defer(restore);
  return start();
}

/**
 * Permanently moves this thread into the sandbox. It keeps its own capabilities. Asynchronous file operations run on
 * other threads and would see the host's files, so they must not be used afterwards.
 */
export function enterSandbox({ data, output, programs, files, capabilities }: SandboxSpec): void {
  libc.prctl(PR_SET_PDEATHSIG, SIGKILL);
  const lastCapability = Number(readFileSync("/proc/sys/kernel/cap_last_cap", "utf8"));
  libc.unshare(libc.CLONE_NEWNS | libc.CLONE_NEWNET | libc.CLONE_NEWIPC);
  libc.mount("", "/", "", MS_REC | MS_PRIVATE, "");
  const readOnly = MS_RDONLY | MS_NOSUID | MS_NODEV;
  const mounts = [
    ...[...systemPaths.filter(existsSync), ...programs].map((path) => ({ path, at: path, flags: readOnly })),
    { path: "/dev/null", at: "/dev/null", flags: MS_RDONLY | MS_NOSUID },
    { ...data, flags: MS_NOSUID | MS_NODEV | MS_NOEXEC | (data.isWritable ? 0 : MS_RDONLY) },
    ...(output ? [{ ...output, flags: MS_NOSUID | MS_NODEV | MS_NOEXEC }] : []),
  ].map((mount) => ({ ...mount, isFile: !statSync(mount.path).isDirectory(), clone: libc.cloneMount(mount.path) }));
  // Any directory will do as a mount point, because the sources are already open.
  mountWith("tmpfs", "sandbox", data.path, ["size=1m", "mode=755", "nosuid", "nodev"]);
  process.chdir(data.path);
  libc.pivotRoot(".", ".");
  libc.umount2(".", MNT_DETACH);
  process.chdir("/");
  for (const { at, flags, isFile, clone } of mounts) {
    mkdirSync(isFile ? dirname(at) : at, { recursive: true });
    if (isFile) touch(at);
    libc.attachMount(clone, at);
    libc.close(clone);
    libc.mount("", at, "", MS_BIND | MS_REMOUNT | flags, "");
  }
  for (const [path, text] of Object.entries(files)) writeFileSync(path, text);
  makeReadOnly("/");
  const kept = new Set<number>(capabilities.map((name) => capabilityNumbers[name]));
  for (let number = 0; number <= lastCapability; number++) if (!kept.has(number)) libc.prctl(PR_CAPBSET_DROP, number);
  libc.prctl(PR_SET_NO_NEW_PRIVS, 1);
}

/** Uses a subprocess for mounts that may block (disks, network file systems) and for mounts in other namespaces. */
import { closeSync, openSync, readFileSync, realpathSync } from "node:fs";
import { siblingProgram, runInSubprocess } from "../../base/process/subprocess-job.ts";
import { hasNetworkFs } from "./network-fs.ts";
import { isMounted, mountWith, unmountAll } from "./mount.ts";
import { type MountLine, mountsOfFormer } from "./mount-table.ts";

export interface FileSystem {
  readonly type: string;
  readonly source: string;
  /** Options in the form that `mountWith` takes. */
  readonly options: readonly string[];
}

export type MountJob =
  /** Without `wanted`, the target is unmounted. */
  | { readonly target: string; readonly wanted?: FileSystem }
  /** Replaces mounts in the namespace whose descriptor the subprocess inherits. */
  | { readonly source: string; readonly places: readonly MountLine[] };

/** Whether the mount cannot block: a tmpfs, or a bind mount on a host without network file systems. */
const isInKernel = ({ type, options }: FileSystem): boolean =>
  type === "tmpfs" || ((options.includes("bind") || options.includes("rbind")) && !hasNetworkFs());

export async function mountInSubprocess(wanted: FileSystem, target: string): Promise<void> {
  if (isInKernel(wanted)) mountWith(wanted.type, wanted.source, target, wanted.options);
  else await inChild({ target, wanted });
}

/** Unmounts `target`, in a subprocess if that may block. `target` must not contain symlinks. */
export async function unmountInSubprocess(there: FileSystem, target: string): Promise<void> {
  if (isInKernel(there)) unmountAll(target);
  else if (isMounted(target)) await inChild({ target });
}

/** Updates a process's bind mounts of a file that has since been replaced, so that they show the file now at `path`. */
export async function remount(path: string, pid: number): Promise<void> {
  const source = realpathSync(path);
  const tableOf = (of: number | "self") => readFileSync(`/proc/${of}/mountinfo`, "utf8");
  const theirs = tableOf(pid);
  // Our own mount table grows with the number of containers, and few containers have such a mount, so it is read only
  // when needed.
  const places = theirs.includes("//deleted ") ? mountsOfFormer(source, tableOf("self"), theirs) : [];
  if (places.length === 0) return;
  using held = new DisposableStack();
  await inChild({ source, places }, { fd: held.adopt(openSync(`/proc/${pid}/ns/mnt`, "r"), closeSync) });
}

const inChild = (job: MountJob, io: { fd?: number } = {}) =>
  runInSubprocess(siblingProgram(import.meta.url, "mount-child"), job, io);

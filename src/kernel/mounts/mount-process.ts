/** Mounts of disks and file servers, and those in other namespaces, made and ended by a process of their own. */
import { closeSync, openSync, readFileSync, realpathSync } from "node:fs";
import { siblingProgram, runInSubprocess } from "../../base/process/subprocess-job.ts";
import { hasNetworkFs } from "./network-fs.ts";
import { isMounted, mountWith, unmountAll } from "./mount.ts";
import { type MountLine, mountsOfFormer } from "./mount-table.ts";

export interface FileSystem {
  readonly type: string;
  readonly source: string;
  /** As `mountWith` takes them. */
  readonly options: readonly string[];
}

export type MountJob =
  /** Without `wanted`, what is there is unmounted. */
  | { readonly target: string; readonly wanted?: FileSystem }
  /** In the namespace that is handed over. */
  | { readonly source: string; readonly places: readonly MountLine[] };

/** Memory, and another view of a disk that is mounted already. */
const isInKernel = ({ type, options }: FileSystem): boolean =>
  type === "tmpfs" || ((options.includes("bind") || options.includes("rbind")) && !hasNetworkFs());

export async function mountInSubprocess(wanted: FileSystem, target: string): Promise<void> {
  if (isInKernel(wanted)) mountWith(wanted.type, wanted.source, target, wanted.options);
  else await inChild({ target, wanted });
}

/** `target`: its path without links. */
export async function unmountInSubprocess(there: FileSystem, target: string): Promise<void> {
  if (isInKernel(there)) unmountAll(target);
  else if (isMounted(target)) await inChild({ target });
}

/** Where a process has a file mounted that once had this path, it gets the one that has it now. */
export async function remount(path: string, pid: number): Promise<void> {
  const source = realpathSync(path);
  const tableOf = (of: number | "self") => readFileSync(`/proc/${of}/mountinfo`, "utf8");
  const theirs = tableOf(pid);
  // Ours grows with the containers, and hardly one has such a mount.
  const places = theirs.includes("//deleted ") ? mountsOfFormer(source, tableOf("self"), theirs) : [];
  if (places.length === 0) return;
  using held = new DisposableStack();
  await inChild({ source, places }, { fd: held.adopt(openSync(`/proc/${pid}/ns/mnt`, "r"), closeSync) });
}

const inChild = (job: MountJob, io: { fd?: number } = {}) =>
  runInSubprocess(siblingProgram(import.meta.url, "mount-child"), job, io);

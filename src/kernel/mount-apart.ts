/** Mounts of disks and file servers, made and ended by a process of their own. */
import { programBeside, runApart } from "../base/apart.ts";
import { hasFileServers } from "./file-servers.ts";
import { isMounted, mountWith, unmountAll } from "./mount.ts";

export interface FileSystem {
  readonly type: string;
  readonly source: string;
  /** As `mountWith` takes them. */
  readonly options: readonly string[];
}

export interface MountJob {
  readonly target: string;
  /** Without it, what is there is unmounted. */
  readonly wanted?: FileSystem;
}

/** Memory, and another view of a disk that is mounted already. */
const isInKernel = ({ type, options }: FileSystem): boolean =>
  type === "tmpfs" || ((options.includes("bind") || options.includes("rbind")) && !hasFileServers());

export async function mountApart(wanted: FileSystem, target: string): Promise<void> {
  if (isInKernel(wanted)) mountWith(wanted.type, wanted.source, target, wanted.options);
  else await inChild({ target, wanted });
}

/** `target`: its path without links. */
export async function unmountApart(there: FileSystem, target: string): Promise<void> {
  if (isInKernel(there)) unmountAll(target);
  else if (isMounted(target)) await inChild({ target });
}

const inChild = (job: MountJob) => runApart(programBeside(import.meta.url, "mount-child"), job);

/**
 * Mounts of disks and file servers, made and ended by a process of their own. A server that does not answer holds its caller for
 * minutes, or for good: one of Node's four threads would be missed, and would keep this process from ending.
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { text } from "node:stream/consumers";
import { fileURLToPath } from "node:url";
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

async function inChild(job: MountJob): Promise<void> {
  const file = import.meta.url.endsWith(".ts") ? "./mount-child.ts" : "./mount-child.js";
  const child = spawn(process.execPath, [fileURLToPath(new URL(file, import.meta.url))], {
    stdio: ["pipe", "ignore", "pipe"],
  });
  await once(child, "spawn");
  // Not as arguments, which everybody may read: options have passwords.
  child.stdin.on("error", () => {}).end(JSON.stringify(job));
  const [words, [code, signal]] = await Promise.all([text(child.stderr), once(child, "close")]);
  if (code !== 0) throw new Error(words.trim() || `its process was ended by ${signal}`);
}

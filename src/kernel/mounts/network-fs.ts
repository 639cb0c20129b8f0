/**
 * Guards against unresponsive network file systems. A user's path may lead to one, and any access then blocks,
 * indefinitely with a `hard` mount. A subprocess therefore accesses the path first.
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { dirname } from "node:path";
import { staysOnRootMount } from "../libc.ts";
import { mountPointsIn } from "./mount.ts";

/** Matches, in /proc/self/mountinfo, the file system types that depend on a server or may mount one that does. */
const networkFsPattern =
  / - (?:nfs4?|cifs|smb3|ceph|9p|virtiofs|afs|lustre|beegfs|gpfs|gfs2|ocfs2|autofs|fuse(?:blk)?(?:\.\S+)?) /g;

/** The lines of network file systems, up to the type. systemd's automounts below /proc are excluded. */
const networkFsLines = (table: string): string[] =>
  [...table.matchAll(networkFsPattern)]
    .map(({ index }) => table.slice(table.lastIndexOf("\n", index) + 1, index))
    .filter((line) => !line.split(" ")[4]?.startsWith("/proc/"));

/** Whether the host has any network file system. A symlink may lead to it from anywhere. */
export const hasNetworkFs = (table = readFileSync("/proc/self/mountinfo", "utf8")): boolean =>
  networkFsLines(table).length > 0;

/** Whether a network file system is mounted at or below `dir`, which must not contain symlinks. */
export const hasNetworkFsIn = (dir: string, table = readFileSync("/proc/self/mountinfo", "utf8")): boolean =>
  networkMountsIn(dir, table).length > 0;

/**
 * Whether a process's mount namespace has a network file system. True if the table cannot be read, as when the process
 * has just exited.
 */
export function maySeeNetworkFs(pid: number): boolean {
  try {
    return hasNetworkFs(readFileSync(`/proc/${pid}/mountinfo`, "utf8"));
  } catch {
    return true;
  }
}

/** Lists the mount points of network file systems at or below `dir`, which must not contain symlinks. */
export const networkMountsIn = (dir: string, table: string): string[] =>
  mountPointsIn(dir, networkFsLines(table).join("\n"));

/** Resolves when the file systems of these paths and their ancestors have responded, even if with ENOENT. */
export async function awaitNetworkFs(paths: readonly string[]): Promise<void> {
  // The cheap check comes first, because reading the mount table takes 10 ms with 400 containers.
  if (paths.every(staysOnRootMount) || !hasNetworkFs()) return;
  const all = new Set<string>();
  for (const path of paths) for (let at = path; !all.has(at); at = dirname(at)) all.add(at);
  // statfs(2) reaches the server, because its result is not cached.
  const child = spawn("xargs", ["-0", "stat", "--file-system", "--"], { stdio: ["pipe", "ignore", "ignore"] });
  await once(child, "spawn");
  child.stdin.on("error", () => {}).end([...all].join("\0"));
  await once(child, "exit");
}

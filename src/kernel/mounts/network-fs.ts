/**
 * Paths that users name may lead to a file server, and whoever touches one that is silent waits for it, for good where it is mounted
 * `hard`. So another process asks first.
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { dirname } from "node:path";
import { staysOnRootMount } from "../libc.ts";
import { mountPointsIn } from "./mount.ts";

/** In a line of /proc/self/mountinfo: a file system that has a server behind it, or may get one. */
const served =
  / - (?:nfs4?|cifs|smb3|ceph|9p|virtiofs|afs|lustre|beegfs|gpfs|gfs2|ocfs2|autofs|fuse(?:blk)?(?:\.\S+)?) /g;

/** Their lines, up to the type. Not systemd's own below /proc. */
const servedIn = (table: string): string[] =>
  [...table.matchAll(served)]
    .map(({ index }) => table.slice(table.lastIndexOf("\n", index) + 1, index))
    .filter((line) => !line.split(" ")[4]?.startsWith("/proc/"));

/** On the host as a whole: a link may lead there from anywhere. */
export const hasNetworkFs = (table = readFileSync("/proc/self/mountinfo", "utf8")): boolean =>
  servedIn(table).length > 0;

/** At a directory or below it. `dir`: its path without links. */
export const hasNetworkFsIn = (dir: string, table = readFileSync("/proc/self/mountinfo", "utf8")): boolean =>
  mountPointsIn(dir, servedIn(table).join("\n")).length > 0;

/** Among all that a process sees, whoever has mounted it. Of one that has just ended nobody can tell. */
export function maySeeNetworkFs(pid: number): boolean {
  try {
    return hasNetworkFs(readFileSync(`/proc/${pid}/mountinfo`, "utf8"));
  } catch {
    return true;
  }
}

/** Resolves when whatever serves these paths, and the directories above them, has answered; if only that there is no such file. */
export async function untilServed(paths: readonly string[]): Promise<void> {
  // The list of mounts grows with each container: 10 ms for four hundred.
  if (paths.every(staysOnRootMount) || !hasNetworkFs()) return;
  const all = new Set<string>();
  for (const path of paths) for (let at = path; !all.has(at); at = dirname(at)) all.add(at);
  // For the size of the file system, which no cache knows.
  const child = spawn("xargs", ["-0", "stat", "--file-system", "--"], { stdio: ["pipe", "ignore", "ignore"] });
  await once(child, "spawn");
  child.stdin.on("error", () => {}).end([...all].join("\0"));
  await once(child, "exit");
}

/**
 * Keeps Docker's `volumes` and `containers` directories useful after Skein has taken over from Docker. Backup jobs and
 * log collectors on the host still read those paths, and would silently find nothing. This engine's directories are
 * therefore bind-mounted there. The mounts are read-only and exclude submounts, so deleting Docker's data root cannot
 * delete anything through them.
 */
import { existsSync, mkdirSync, readFileSync, rmSync } from "node:fs";
import { dirname, join } from "node:path";
import { messageOf } from "../base/errors.ts";
import { isSameFile, readFileIfAny, realPath, syncDirectory, writeFileAtomic } from "../base/storage/file.ts";
import { bindMount, makePrivate, makeReadOnly, unmount } from "../kernel/mounts/mount.ts";
import { isStoredIn, isWithin } from "../kernel/mounts/mount-table.ts";

export const sharedDirectories = ["volumes", "containers"] as const;

/** Whether `path` is in the `volumes` or `containers` directory of the data root `root`. */
export const isInSharedDirectory = (path: string, root: string): boolean =>
  sharedDirectories.some((name) => isWithin(path, join(root, name)));

const recordOf = (dataRoot: string): string => join(dataRoot, "takeover", "docker-root");

/** The data root of the Docker Engine that this engine took over from, or undefined if there was no takeover. */
export const formerDockerRoot = (dataRoot: string): string | undefined => readFileIfAny(recordOf(dataRoot));

export const setFormerDockerRoot = (dataRoot: string, dockerRoot: string): void =>
  writeFileAtomic(recordOf(dataRoot), dockerRoot);

/** Mounts this engine's directories at Docker's paths, unless they are there. Returns a message for each failure. */
export function showAtDockerPaths(dataRoot: string): string[] {
  const dockerRoot = formerDockerRoot(dataRoot);
  return sharedDirectories.flatMap((name) => {
    if (dockerRoot === undefined) return [];
    const ours = join(dataRoot, name);
    const theirs = join(dockerRoot, name);
    try {
      for (const dir of [ours, theirs]) mkdirSync(dir, { recursive: true, mode: 0o710 });
      if (!isSameFile(ours, theirs)) bindMount(ours, theirs);
      makePrivate(theirs);
      makeReadOnly(theirs);
      return [];
    } catch (error) {
      return `${theirs} does not show this host's ${name}: ${messageOf(error)}`;
    }
  });
}

/** Uncovers Docker's own directories until `showAtDockerPaths` is called again. */
export function hideFromDockerPaths(dataRoot: string, dockerRoot: string): void {
  for (const name of sharedDirectories) {
    const theirs = realPath(join(dockerRoot, name));
    if (isSameFile(join(dataRoot, name), theirs)) unmount(theirs);
  }
}

export function forgetDockerRoot(dataRoot: string): void {
  if (!existsSync(recordOf(dataRoot))) return;
  rmSync(recordOf(dataRoot));
  syncDirectory(dirname(recordOf(dataRoot)));
}

/** Whether deleting Docker's data root would delete this data root or its volumes. */
export function isInsideDockerRoot(dataRoot: string, dockerRoot: string): boolean {
  const table = readFileSync("/proc/self/mountinfo", "utf8");
  return [dataRoot, join(dataRoot, "volumes")].some((dir) => isStoredIn(realPath(dir), realPath(dockerRoot), table));
}

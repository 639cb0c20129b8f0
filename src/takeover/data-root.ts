/** Checks the location of Skein's data root. Inside Docker's data root, it would be deleted along with Docker. */
import { isInsideDockerRoot, isInSharedDirectory } from "../engine/former-docker-root.ts";
import { isWithin } from "../kernel/mounts/mount-table.ts";
import { confirm, refuse } from "./swarm/findings.ts";
import type { TakeoverFinding } from "./swarm/types.ts";

const SHARE_DISK = `to use Docker's disk, see "Docker has its own disk" in docs/migrate.md`;

export function dataRootFindings(dockerRoot: string, dataRoot: string): TakeoverFinding[] {
  const remedy = `set a data-root outside ${dockerRoot}; ${SHARE_DISK}`;
  if (dataRoot === dockerRoot) return [refuse(dockerRoot, "it is the data root of both engines", remedy)];
  if (isInSharedDirectory(dataRoot, dockerRoot))
    return [refuse(dataRoot, "it is in a directory that the takeover moves", remedy)];
  const problem = `removing ${dockerRoot}, or purging Docker's packages, would delete it with every volume`;
  return isInsideDockerRoot(dataRoot, dockerRoot) ? [confirm(dataRoot, problem, remedy)] : [];
}

/** What to do about volumes that must be copied. `mount` is the mount point of the file system that holds them. */
export const copyRemedy = (dockerRoot: string, mount: string): string =>
  isWithin(mount, dockerRoot)
    ? `allow time for the copy; ${SHARE_DISK}`
    : `set data-root to a directory on ${mount}, outside ${dockerRoot}`;

/**
 * The check before a pinned task starts: are these the files that its slot last used, and, for a leader of 0.7,
 * does another service write to them under another name?
 */
import type { PinnedDirectory, StartCheck } from "#proto/docker/swarmkit/objects_pb.js";
import { messageOf } from "../../base/errors.ts";
import { type StartVerdict, TaskRejected } from "../../swarm/types.ts";
import { storageName } from "../../swarm/volumes/storage.ts";
import type { DirectoryCheck, PinnedDirectories } from "../types.ts";

const losses = { missing: "is missing", empty: "is now another directory, which is empty" };

/** `missingVolumes` have been used on this node, by the managers' knowledge, and no longer exist. */
export async function examinePinnedFiles(
  records: PinnedDirectories,
  directories: readonly PinnedDirectory[],
  missingVolumes: readonly string[] = [],
) {
  const problems = missingVolumes.map((name) => `pinned volume ${name} is missing on this node`);
  const warnings: string[] = [];
  const checks: DirectoryCheck[] = [];
  for (const directory of directories) {
    const storage = storageName(directory.source);
    try {
      const check = await records.check(directory);
      const { difference, path } = check;
      checks.push(check);
      if (difference === "replaced") {
        warnings.push(`started on other files than the slot last used in ${storage}: ${path} is another directory`);
      } else if (difference === "removed") {
        warnings.push(`started without the disk that was mounted at ${path}, whose mount point was removed`);
      } else if (difference && !missingVolumes.includes(directory.source)) {
        problems.push(`${storage} had files, but ${path} ${losses[difference]}`);
      }
    } catch (error) {
      problems.push(`${storage} cannot be read (${messageOf(error)})`);
    }
  }
  return { problems, warnings, checks };
}

/** A backup fails instead of waiting, so that it is noticed and blocks no restore. It accepts no other directory. */
export async function requirePinnedFiles(records: PinnedDirectories, { directories }: StartCheck): Promise<undefined> {
  const { problems } = await examinePinnedFiles(records, directories);
  if (problems.length > 0) throw new TaskRejected(`${problems.join("; ")}: mount its disk or restore the files`);
}

export async function checkPinnedFiles(
  records: PinnedDirectories,
  { directories, override, possibleTwins }: StartCheck,
  missingVolumes: readonly string[],
): Promise<StartVerdict> {
  const { problems, warnings, checks } = await examinePinnedFiles(records, directories, missingVolumes);
  if (problems.length > 0) {
    const remedy = "Mount its disk or restore the files, and the task starts by itself";
    return {
      hold: `waiting for its files: ${problems.join("; ")}. ${remedy}. To start without them, run '${override}'`,
    };
  }
  const isSame = await Promise.all(possibleTwins.map((twin) => records.isSameDirectory(twin)));
  const twins = possibleTwins.filter((_, index) => isSame[index]);
  const awaited = twins.find(({ holds }) => holds);
  if (awaited) return { hold: awaited.message };
  if (twins[0]) warnings.push(twins[0].message);
  return {
    warning: warnings.join("; "),
    accept() {
      for (const check of checks) check.accept();
    },
  };
}

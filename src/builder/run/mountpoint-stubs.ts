/**
 * Removes mount point stubs. The runtime creates mount points that the image lacks, and they would otherwise remain in
 * the step's layer.
 */
import { errnoOf } from "../../base/errors.ts";
import { createYielder } from "../../base/yield.ts";
import type { OpenLayer } from "../../runtime/types.ts";
import { settledPath, type Raw, rawOf } from "../../runtime/paths/byte-paths.ts";
import { type Node, Tree } from "../../runtime/paths/tree.ts";
import { rmdirSync, type Stats, unlinkSync } from "../../runtime/paths/calls.ts";

const always = ["/dev", "/proc", "/sys", "/etc/hosts", "/etc/hostname", "/etc/resolv.conf"];

/** Call this before the step. It returns the cleanup function to call afterwards. */
export async function recordStubs(
  { upper, lower }: OpenLayer,
  signal: AbortSignal,
  targets: readonly string[],
): Promise<() => Promise<void>> {
  // Each path has a limit on its work, but a step can have any number of mounts.
  const maybeYield = createYielder(signal);
  const before = new Tree([upper, ...lower], true);
  const stubs: { path: Raw; missingLevels: number }[] = [];
  for (const target of [...always, ...targets]) {
    await maybeYield();
    const { path, node } = before.resolve(rawOf(target));
    if (!node) stubs.push({ path, missingLevels: countLevels(path) - before.trail(path).length });
  }
  return async () => {
    const layer = new Tree([upper], false);
    const image = new Tree(lower, true);
    for (const stub of stubs) {
      await maybeYield();
      // The step may have moved a parent and left a symbolic link.
      const { path } = layer.resolve(stub.path);
      const firstMissing = countLevels(path) - stub.missingLevels;
      const originals = image.trail(path);
      for (const [level, node] of [...layer.trail(path).entries()].reverse()) {
        // A directory that was only copied up to hold a stub is removed too.
        if (level < firstMissing && !isSameDirectory(node.stat, originals[level]?.stat)) break;
        removeIfEmpty(node);
        await maybeYield();
      }
    }
  };
}

const countLevels = (path: Raw): number => path.split("/").length;

const isSameDirectory = (own: Stats, original: Stats | undefined): boolean =>
  own.isDirectory() && own.mode === original?.mode && own.uid === original.uid && own.gid === original.gid;

function removeIfEmpty({ at, stat }: Node): void {
  try {
    if (stat.isDirectory()) rmdirSync(settledPath(at));
    else if (stat.isFile() && stat.size === 0) unlinkSync(settledPath(at));
  } catch (error) {
    // The step wrote to the directory.
    if (errnoOf(error) !== "ENOTEMPTY") throw error;
  }
}

/**
 * Removes mount point stubs. The runtime creates mount points that the image lacks, and they would otherwise remain in
 * the step's layer.
 */
import { lstatSync, rmdirSync, unlinkSync } from "node:fs";
import { posix } from "node:path";
import { errnoOf } from "../../base/errors.ts";
import type { OpenLayer } from "../../runtime/types.ts";
import { place, type Raw, rawOf } from "../files/byte-paths.ts";
import { Tree } from "../files/tree.ts";

const always = ["/dev", "/proc", "/sys", "/etc/hosts", "/etc/hostname", "/etc/resolv.conf"];

/** Call this before the step. It returns the cleanup function to call afterwards. */
export function recordStubs({ upper, lower }: OpenLayer, targets: readonly string[]): () => void {
  const before = new Tree([upper, ...lower], true);
  const missing = new Set<Raw>();
  for (const target of [...always, ...targets]) {
    for (let path = before.resolve(rawOf(target)).path; path !== "" && path !== "."; path = posix.dirname(path)) {
      if (!before.find(path, true)) missing.add(path);
    }
  }
  return () => {
    // Remove the deepest paths first. A symbolic link may have redirected a path.
    for (const path of [...missing].sort((a, b) => b.length - a.length)) {
      const found = new Tree([upper], false).find(path, true);
      if (found) remove(found.node.at, found.node.stat.isDirectory(), found.node.stat.size);
      unchanged(upper, lower, posix.dirname(found?.path ?? path));
    }
  };
}

function remove(path: Raw, directory: boolean, size: number): void {
  try {
    if (directory) rmdirSync(place(path));
    else if (size === 0) unlinkSync(place(path));
  } catch (error) {
    // The step wrote to the directory.
    if (errnoOf(error) !== "ENOTEMPTY" && errnoOf(error) !== "ENOENT") throw error;
  }
}

/** Also removes a directory that was only copied up to hold a stub. */
function unchanged(upper: string, lower: readonly string[], path: Raw): void {
  if (path === "." || path === "") return;
  const here = lstatSync(place(`${rawOf(upper)}/${path}`), { throwIfNoEntry: false });
  const below = new Tree(lower, true).find(path, false)?.node.stat;
  if (!here?.isDirectory() || !below?.isDirectory()) return;
  if (here.mode !== below.mode || here.uid !== below.uid || here.gid !== below.gid) return;
  try {
    rmdirSync(place(`${rawOf(upper)}/${path}`));
  } catch (error) {
    if (errnoOf(error) !== "ENOTEMPTY") throw error;
    return;
  }
  unchanged(upper, lower, posix.dirname(path));
}

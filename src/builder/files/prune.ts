/** Deletes the files that a .dockerignore excludes. */
import { removeTree } from "../../base/storage/remove-tree.ts";
import { createYielder } from "../../base/yield.ts";
import { settledPath, type Raw, rawChild } from "../../runtime/paths/byte-paths.ts";
import type { Patterns } from "./patterns.ts";
import type { Node, Tree } from "../../runtime/paths/tree.ts";
import { rmdirSync, unlinkSync } from "../../runtime/paths/calls.ts";

export async function prune(tree: Tree, excluded: Patterns, signal: AbortSignal): Promise<void> {
  if (excluded.empty) return;
  const maybeYield = createYielder(signal);
  /** Returns whether all entries of the directory were deleted. */
  const walk = async (dir: Node, at: Raw, inherited: readonly boolean[] | undefined): Promise<boolean> => {
    let kept = 0;
    for (const name of tree.names(dir)) {
      await maybeYield();
      const path = rawChild(at, name);
      const child = tree.child(dir, name);
      if (!child) continue;
      const found = excluded.match(path, inherited);
      const directory = child.stat.isDirectory();
      // Even an excluded directory is entered if an exception pattern may match a path below it.
      const file = settledPath(child.at);
      const inside = directory && (!found.matched || excluded.hasExceptions || typeof file !== "string");
      const empty = inside ? await walk(child, path, found.inherited) : true;
      if (!found.matched || !empty) kept++;
      else if (typeof file === "string") removeTree(file);
      else if (directory) rmdirSync(file);
      else unlinkSync(file);
    }
    return kept === 0;
  };
  await walk(tree.root, "", undefined);
}

/** Takes away what a .dockerignore excludes. */
import { rmdirSync, unlinkSync } from "node:fs";
import { removeTree } from "../../base/storage/remove-tree.ts";
import { breather } from "./breath.ts";
import type { Patterns } from "./patterns.ts";
import { place, type Raw } from "./byte-paths.ts";
import type { Node, Tree } from "./tree.ts";

export async function prune(tree: Tree, excluded: Patterns, signal: AbortSignal): Promise<void> {
  if (excluded.empty) return;
  const breath = breather(signal);
  /** Whether all of a directory went. */
  const walk = async (dir: Node, at: Raw, above: readonly boolean[] | undefined): Promise<boolean> => {
    let kept = 0;
    for (const name of tree.names(dir)) {
      await breath();
      const path = at === "" ? name : `${at}/${name}`;
      const child = tree.child(dir, name);
      if (!child) continue;
      const found = excluded.match(path, above);
      const directory = child.stat.isDirectory();
      // Something below may be an exception.
      const file = place(child.at);
      const inside = directory && (!found.matched || excluded.hasExceptions || typeof file !== "string");
      const empty = inside ? await walk(child, path, found.above) : true;
      if (!found.matched || !empty) kept++;
      else if (typeof file === "string") removeTree(file);
      else if (directory) rmdirSync(file);
      else unlinkSync(file);
    }
    return kept === 0;
  };
  await walk(tree.root, "", undefined);
}

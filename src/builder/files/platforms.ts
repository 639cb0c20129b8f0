/** Lays out exported files: one directory per platform, or all platforms merged. */
import { join } from "node:path";
import { invalid } from "../../base/errors.ts";
import { displayPath, type Raw, raw } from "../../runtime/paths/byte-paths.ts";
import { type Node, Tree } from "../../runtime/paths/tree.ts";
import { namesIn } from "../../base/storage/file.ts";

/** `dir` has a subdirectory for each platform. Platforms that are merged must not have a file in common. */
export function exportedTree(dir: string, split: boolean): Tree {
  if (split) return new Tree([dir], false);
  const platforms = namesIn(dir).sort();
  const seen = new Map<Raw, { platform: string; isDirectory: boolean }>();
  for (const platform of platforms.length > 1 ? platforms : []) {
    const tree = new Tree([join(dir, platform)], false);
    const walk = (parent: Node, above: Raw): void => {
      for (const name of tree.names(parent)) {
        const node = tree.child(parent, name);
        const path = raw`${above}${name}`;
        const isDirectory = node?.stat.isDirectory() ?? false;
        const other = seen.get(path);
        if (other && !(isDirectory && other.isDirectory)) {
          const [from, to] = [other.platform, platform].map((directoryName) => directoryName.replaceAll("_", "/"));
          throw invalid(`cannot overwrite ${displayPath(path)} from ${from} with ${to} when split option is disabled`);
        }
        seen.set(path, { platform, isDirectory });
        if (node && isDirectory) walk(node, raw`${path}/`);
      }
    };
    walk(tree.root, "");
  }
  return new Tree(
    platforms.map((platform) => join(dir, platform)),
    false,
  );
}

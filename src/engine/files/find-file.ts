/** Searches a directory tree that may be in use, and stops at the first match. */
import { type Raw, raw } from "../../runtime/paths/byte-paths.ts";
import { listRawNames, lstatLater, type Stats } from "../../runtime/paths/calls.ts";
import { HeldFile } from "../../runtime/paths/held-file.ts";

/**
 * Whether the tree has a regular file or a symbolic link that `matches`, which gets its relative path. An entry that
 * cannot be examined, because it was just removed or is nested too deeply, counts as a match. The paths in `skipped`
 * are not accessed.
 */
export async function hasFile(
  root: string,
  matches = (_path: Raw, _stat: Stats) => true,
  skipped: readonly Raw[] = [],
): Promise<boolean> {
  const search = async (directory: HeldFile, prefix: Raw): Promise<boolean> => {
    for (const name of await listRawNames(directory.self)) {
      if (skipped.includes(raw`${prefix}${name}`)) continue;
      const stat = await lstatLater(directory.entry(name)).catch(() => undefined);
      if (!stat || ((stat.isFile() || stat.isSymbolicLink()) && matches(raw`${prefix}${name}`, stat))) return true;
      if (!stat.isDirectory()) continue;
      using child = await directory.subdirectory(name).catch(() => undefined);
      if (!child || (await search(child, raw`${prefix}${name}/`))) return true;
    }
    return false;
  };
  using directory = await HeldFile.trustedLater(root);
  return await search(directory, "");
}

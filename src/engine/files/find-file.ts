/** Searches a directory tree that may be in use, and stops at the first match. */
import { opendir } from "node:fs/promises";
import { join } from "node:path";
import { errnoOf } from "../../base/errors.ts";

/**
 * Whether the tree has a regular file or a symbolic link whose relative path `matches`. A subdirectory that cannot be
 * opened, because it was just removed or its name is not UTF-8, counts as a file.
 */
export async function hasFile(root: string, matches = async (_path: string) => true): Promise<boolean> {
  const directories = [""];
  for (const directory of directories) {
    try {
      for await (const entry of await opendir(join(root, directory))) {
        const path = join(directory, entry.name);
        if (entry.isDirectory()) directories.push(path);
        else if ((entry.isFile() || entry.isSymbolicLink()) && (await matches(path))) return true;
      }
    } catch (error) {
      if (directory === "" || !["ENOENT", "ENOTDIR", "ENAMETOOLONG"].includes(errnoOf(error) ?? "")) throw error;
      if (await matches(directory)) return true;
    }
  }
  return false;
}

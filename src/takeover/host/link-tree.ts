/**
 * Copies a tree with hard links, like `cp --archive --link`. It works on file descriptors, because a running container
 * could redirect `cp` by replacing a directory with a symbolic link.
 */
import { errnoOf } from "../../base/errors.ts";
import { copyAttributes } from "../../runtime/libc.ts";
import { chmodSync, chownSync, linkSync, listRawNames, mkdirSync, utimesSync } from "../../runtime/paths/calls.ts";
import { HeldFile } from "../../runtime/paths/held-file.ts";

/** `to` is an empty directory on the same mount. */
export async function linkTree(from: string, to: string): Promise<void> {
  using source = HeldFile.trusted(from);
  using target = HeldFile.trusted(to);
  await linkEntries(source, target);
}

async function linkEntries(source: HeldFile, target: HeldFile): Promise<void> {
  for (const name of await listRawNames(source.self)) {
    using directory = await source.subdirectory(name);
    if (directory) {
      mkdirSync(target.entry(name), 0o700);
      using copy = target.child(name);
      if (copy) await linkEntries(directory, copy);
      continue;
    }
    try {
      linkSync(source.entry(name), target.entry(name));
    } catch (error) {
      // The container has just removed the file.
      if (errnoOf(error) !== "ENOENT") throw error;
    }
  }
  const { uid, gid, mode, atimeMs, mtimeMs } = source.stat;
  chownSync(target.self, uid, gid);
  chmodSync(target.self, mode & 0o7777);
  // This includes the attributes with which overlayfs marks opaque directories.
  copyAttributes(source.entry("."), target.entry("."), () => true);
  utimesSync(target.self, atimeMs / 1000, mtimeMs / 1000);
}

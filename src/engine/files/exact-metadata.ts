/**
 * Copies the metadata that `cp --archive` preserves but our tar streams lack: ACLs, other extended attributes and
 * nanosecond timestamps.
 */
import { errnoOf } from "../../base/errors.ts";
import { createYielder } from "../../base/yield.ts";
import { attributeNames, copyAttributes, setExactTimes } from "../../runtime/libc.ts";
import { type EntryPath, listRawNames, lstatExact } from "../../runtime/paths/calls.ts";
import type { HeldFile } from "../../runtime/paths/held-file.ts";

/** The error codes with which a file system rejects an attribute that it does not support. They are ignored. */
const refusals = ["ENOTSUP", "EOPNOTSUPP", "EPERM", "EACCES", "EINVAL"];

export function copyExactMetadata(from: EntryPath, to: EntryPath): void {
  // Skip file capabilities, which were set when the file was written. Setting them now would be unsafe, because a
  // container may have replaced the file with its own program.
  for (const name of attributeNames(from).filter((name) => name !== "security.capability")) {
    try {
      copyAttributes(from, to, (candidate) => candidate === name);
    } catch (error) {
      if (!refusals.includes(errnoOf(error) ?? "")) throw error;
    }
  }
  const stat = lstatExact(from);
  if (stat) setExactTimes(to, stat.atimeNs, stat.mtimeNs);
}

/**
 * Copies the metadata of a whole tree. Call it only after all files were copied to `to`, because files created later
 * would inherit their directory's default ACL.
 */
export async function copyTreeMetadata(from: HeldFile, to: HeldFile, maybeYield = createYielder()): Promise<void> {
  for (const name of await listRawNames(to.self)) {
    await maybeYield();
    using source = await from.subdirectory(name);
    using target = source && (await to.subdirectory(name));
    if (source && target) await copyTreeMetadata(source, target, maybeYield);
    else copyExactMetadata(from.entry(name), to.entry(name));
  }
  copyExactMetadata(from.entry("."), to.entry("."));
}

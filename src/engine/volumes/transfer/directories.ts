/**
 * The directories of volume transfers. They are next to the volumes, so that a rename can move a volume's files. Their
 * names are not valid volume names, so they cannot collide:
 *
 *   .incoming/ID/NAME/_data   the copy that a transfer fills
 *   .outgoing/ID/             the source's lists of files
 *   .moved/ID/NAME/           an old copy: `_data`, and `copy.json` to describe it
 *   .reserve/                 space for the records of a move off a full disk
 */
import { existsSync, mkdirSync, renameSync } from "node:fs";
import { dirname, join } from "node:path";
import { invalid } from "../../../base/errors.ts";
import { flushDirectory } from "../../../base/storage/durable-files.ts";
import { removeTreeLater } from "../../../base/storage/remove-tree.ts";

/** Rejects a transfer ID or volume name that is unsafe as a path component. Both come from requests. */
export function checkDirectoryName(name: string): string {
  if (/^[a-zA-Z0-9][a-zA-Z0-9_.-]{0,254}$/.test(name)) return name;
  throw invalid(`${JSON.stringify(name)} is not the name of a volume or a transfer`);
}

export const incomingDir = (dir: string, id: string): string => join(dir, ".incoming", checkDirectoryName(id));
export const outgoingDir = (dir: string, id: string): string => join(dir, ".outgoing", checkDirectoryName(id));
export const oldCopiesDir = (dir: string): string => join(dir, ".moved");
export const reserveDir = (dir: string): string => join(dir, ".reserve");
export const ledgerPath = (dir: string): string => join(dir, ".transfers.json");

/** The names of all files and directories that transfers create next to the volumes. */
export const transferEntries: readonly string[] = [".incoming", ".outgoing", ".moved", ".reserve", ".transfers.json"];

export const stagingPath = (dir: string, id: string, volume: string): string =>
  join(incomingDir(dir, id), checkDirectoryName(volume), "_data");

export const oldCopyDir = (dir: string, id: string, volume: string): string =>
  join(oldCopiesDir(dir), checkDirectoryName(id), checkDirectoryName(volume));

export const oldCopyPath = (dir: string, id: string, volume: string): string =>
  join(oldCopyDir(dir, id, volume), "_data");

/** Creates a directory that only root can enter, because the files below it may include setuid programs. */
export function makePrivateDirectory(path: string): void {
  mkdirSync(path, { recursive: true, mode: 0o700 });
}

export async function renameDurably(from: string, to: string): Promise<void> {
  renameSync(from, to);
  await flushDirectory(dirname(to));
  await flushDirectory(dirname(from));
}

export async function removeDurably(path: string): Promise<void> {
  await removeTreeLater(path);
  if (existsSync(dirname(path))) await flushDirectory(dirname(path));
}

/** Describes what is at a path, so that a client can compare its files with a node's. Both run this code. */
import { createHash } from "node:crypto";
import { constants, type Stats } from "node:fs";
import { lstat, open, opendir, readlink, stat } from "node:fs/promises";
import { join } from "node:path";
import { errnoOf } from "../errors.ts";

/** These limits admit settings, and keep a data directory from being read. */
const MAX_ENTRIES = 2_000;
const MAX_FILE_BYTES = 4 << 20;
const MAX_TOTAL_BYTES = 32 << 20;

export interface PathSummary {
  /** `missing`, `empty` (a directory), `directory`, `file`, or `other`, such as a socket or a dangling link. */
  readonly kind: string;
  /** The device and the inode. */
  readonly identity: string;
  /** Everything but directories, by relative name, nearest first. A file's own name is empty. */
  readonly files: readonly { readonly name: string; readonly signature: string }[];
  /** Whether `files` names every file. */
  readonly isListed: boolean;
  /** Whether every signature covers its file's content, and not only its size. */
  readonly isRead: boolean;
}

function ifAbsent(error: unknown): undefined {
  if (errnoOf(error) !== "ENOENT") throw error;
  return undefined;
}

/** A symbolic link is followed at `path`, as a bind mount does, but not below it. */
export async function summarizePath(path: string, withFiles: boolean): Promise<PathSummary> {
  const stats = await stat(path, { bigint: true }).catch(ifAbsent);
  const unlisted = { identity: stats ? `${stats.dev}:${stats.ino}` : "", files: [], isListed: false, isRead: false };
  if (!stats) return { ...unlisted, kind: (await lstat(path).catch(ifAbsent)) ? "other" : "missing" };
  if (!stats.isFile() && !stats.isDirectory()) return { ...unlisted, kind: "other" };
  // A directory that this user cannot read may have content.
  const isEmpty = stats.isDirectory() && (await firstNames(path, 1).catch(() => undefined))?.length === 0;
  const kind = isEmpty ? "empty" : stats.isFile() ? "file" : "directory";
  return { ...unlisted, kind, ...(withFiles && (await listFiles(path))) };
}

async function firstNames(directory: string, limit: number): Promise<string[]> {
  const names = [];
  for await (const { name } of await opendir(directory)) if (names.push(name) >= limit) break;
  return names.sort();
}

async function listFiles(root: string) {
  const files = [];
  const names = [""];
  let bytesLeft = MAX_TOTAL_BYTES;
  let isListed = true;
  let isRead = true;
  for (const name of names) {
    const path = join(root, name);
    try {
      const stats = await (name === "" ? stat : lstat)(path);
      if (stats.isSymbolicLink()) files.push({ name, signature: `link ${await readlink(path)}` });
      else if (stats.isFile()) {
        const fits = stats.size <= Math.min(MAX_FILE_BYTES, bytesLeft);
        const digest = fits ? await digestOf(path, stats, name === "").catch(() => "") : "";
        bytesLeft -= digest ? stats.size : 0;
        isRead &&= digest !== "";
        files.push({ name, signature: `${stats.mode & 0o100 ? "program" : "file"} ${stats.size} ${digest}` });
      } else if (stats.isDirectory()) {
        const room = MAX_ENTRIES - names.length;
        const children = await firstNames(path, room + 1);
        isListed &&= children.length <= room;
        names.push(...children.slice(0, room).map((child) => join(name, child)));
      }
    } catch {
      isListed = false;
    }
  }
  return { files, isListed, isRead };
}

/** A container may have replaced the file with a link or a FIFO since it was listed. */
async function digestOf(path: string, { size }: Stats, followsLink: boolean): Promise<string> {
  await using file = await open(
    path,
    constants.O_RDONLY | constants.O_NONBLOCK | (followsLink ? 0 : constants.O_NOFOLLOW),
  );
  const { buffer, bytesRead } = await file.read(Buffer.alloc(size), 0, size, 0);
  return createHash("sha256").update(buffer.subarray(0, bytesRead)).digest("hex");
}

/** Whether two signatures show a difference. One without a digest is a prefix of that file's full signature. */
export const signaturesDiffer = (first: string, second: string): boolean =>
  first !== second &&
  !(first.endsWith(" ") && second.startsWith(first)) &&
  !(second.endsWith(" ") && first.startsWith(second));

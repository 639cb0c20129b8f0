/** The operations of `docker cp` on a root file system. They run in the daemon or in a subprocess. */
import { constants, fstatSync, lstatSync, readlinkSync, type Stats } from "node:fs";
import { posix } from "node:path";
import type { JobStreams } from "../../base/process/subprocess-job.ts";
import { errnoOf, invalid, notFound, SkeinError } from "../../base/errors.ts";
import { rfc3339Nano } from "../time.ts";
import type { Json } from "../types.ts";
import { type ExtractOptions, extract } from "./extract.ts";
import { MAX_LINKS, openInRoot } from "./rootpath.ts";
import { namedAs, pack } from "./tar.ts";

/**
 * An operation on the directory `dir` or its entry `name`. `shown` is the path for messages. With `follow`, the entry
 * must be a directory or a symlink to one.
 */
export type RootfsOperation = { readonly dir: string; readonly shown: string } & (
  | { readonly kind: "stat" | "pack"; readonly name: string; readonly follow: boolean }
  | { readonly kind: "resolve" }
  | { readonly kind: "extract"; readonly options: ExtractOptions }
);

/** Excludes /proc and /sys from a copy of the whole root: many of their files cannot be read. */
const withoutKernelFiles = ["--anchored", "--exclude=./proc/*", "--exclude=./sys/*"];

/** `stat` returns the stat document; `resolve` returns the `path` with symlinks resolved. */
export async function runInRootfs(root: string, job: RootfsOperation, { input, output }: JobStreams): Promise<Json> {
  const { dir, shown } = job;
  if (job.kind === "extract") {
    if (!input) throw new Error("there is no archive to unpack");
    requireDirectory(root, dir, shown);
    await extract(root, dir, input, { ...job.options, shown });
    return {};
  }
  if (job.kind === "resolve") return { path: resolved(root, dir) ?? dir };
  using parent = openInRoot(root, dir, { shown });
  const path = posix.join(parent.path, job.name);
  // A trailing slash requires a directory, or a link to one.
  const isDirectory = statAt(parent.entry(job.name), shown).isDirectory();
  using target = job.follow && !isDirectory ? openInRoot(root, path, { shown }) : undefined;
  if (job.kind === "stat") {
    const entry = target?.entry(".") ?? parent.entry(job.name);
    const stat = statAt(entry, shown);
    const linkTarget = stat.isSymbolicLink() ? finalTarget(root, path, shown) : "";
    return { size: stat.size, mode: goFileMode(stat), mtime: rfc3339Nano(stat.mtimeMs), linkTarget };
  }
  if (!output) throw new Error("there is no output stream for the archive");
  if ((target?.path ?? path) === "/")
    await pack((target ?? parent).fd, ".", output, ["--absolute-names", namedAs(job.name), ...withoutKernelFiles]);
  else if (target) await pack(target.fd, ".", output, [namedAs(job.name)]);
  else await pack(parent.fd, job.name, output);
  return {};
}

function requireDirectory(root: string, dir: string, shown: string): void {
  using found = openInRoot(root, dir, { shown, leaf: true });
  if (!fstatSync(found.fd).isDirectory()) throw invalid("extraction point is not a directory");
}

/** The absolute final target of a symlink, even if it does not exist: `docker cp` creates that file. */
function finalTarget(root: string, path: string, shown: string): string {
  let remaining = path.split("/");
  let current = "/";
  for (let links = 0; remaining.length > 0; ) {
    const [name = "", ...rest] = remaining;
    const next = posix.join(current, name);
    const text = linkAt(root, next);
    if (text !== undefined && ++links > MAX_LINKS) throw invalid(`too many levels of symbolic links in ${shown}`);
    remaining = [...(text?.split("/") ?? []), ...rest];
    if (text === undefined) current = next;
    else if (posix.isAbsolute(text)) current = "/";
  }
  return current;
}

/** Returns undefined if the path is not a symlink. */
function linkAt(root: string, path: string): string | undefined {
  try {
    using parent = openInRoot(root, posix.dirname(path));
    return readlinkSync(parent.entry(posix.basename(path)));
  } catch (error) {
    if (error instanceof SkeinError || ["EINVAL", "ENOENT", "ENAMETOOLONG"].includes(errnoOf(error) ?? ""))
      return undefined;
    throw error;
  }
}

/** Returns undefined if the path does not exist. */
function resolved(root: string, path: string): string | undefined {
  try {
    using found = openInRoot(root, path, { leaf: true });
    return found.path;
  } catch (error) {
    if (error instanceof SkeinError) return undefined;
    throw error;
  }
}

/** Go's os.FileMode of a file: permissions in the low bits, the file type in the high bits. */
function goFileMode(stat: Pick<Stats, "mode">): number {
  const kinds = new Map([
    [constants.S_IFDIR, 2 ** 31],
    [constants.S_IFLNK, 2 ** 27],
    [constants.S_IFBLK, 2 ** 26],
    [constants.S_IFIFO, 2 ** 25],
    [constants.S_IFSOCK, 2 ** 24],
    [constants.S_IFCHR, 2 ** 26 + 2 ** 21],
  ]);
  const special =
    (stat.mode & 0o4000 ? 2 ** 23 : 0) + (stat.mode & 0o2000 ? 2 ** 22 : 0) + (stat.mode & 0o1000 ? 2 ** 20 : 0);
  return (kinds.get(stat.mode & constants.S_IFMT) ?? 0) + special + (stat.mode & 0o777);
}

function statAt(path: string, shown: string): Stats {
  try {
    return lstatSync(path);
  } catch (error) {
    if (errnoOf(error) === "ENOENT") throw notFound(`Could not find the file ${shown}`);
    if (errnoOf(error) === "ENAMETOOLONG") throw invalid(`file name too long: ${shown}`);
    throw error;
  }
}

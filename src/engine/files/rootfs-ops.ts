/** The operations of `docker cp` on a root file system. They run in the daemon or in a subprocess. */
import type { JobStreams } from "../../base/process/subprocess-job.ts";
import { errnoOf, invalid, notFound } from "../../base/errors.ts";
import { rfc3339Nano } from "../time.ts";
import type { Json } from "../types.ts";
import { type ExtractOptions, extract } from "./extract.ts";
import { canonicalInRoot, findInRoot, openInRoot } from "../../runtime/paths/open-in-root.ts";
import { packTree } from "./pack-tree.ts";
import { constants, type EntryPath, lstatSync, type Stats } from "../../runtime/paths/calls.ts";
import { displayPath, rawOf, rawPath } from "../../runtime/paths/byte-paths.ts";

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
const kernelDirectories = ["proc", "sys"].map(rawOf);

/** `stat` returns the stat document; `resolve` returns the `path` with symlinks resolved. */
export async function runInRootfs(root: string, job: RootfsOperation, { input, output }: JobStreams): Promise<Json> {
  const { dir, shown } = job;
  if (job.kind === "extract") {
    if (!input) throw new Error("there is no archive to unpack");
    requireDirectory(root, dir, shown);
    await extract(root, dir, input, { ...job.options, shown });
    return {};
  }
  if (job.kind === "resolve") {
    using found = findInRoot(root, dir, { leaf: true });
    return { path: found ? String(displayPath(found.path)) : dir };
  }
  using parent = openInRoot(root, dir, { shown });
  const name = job.name === "/" ? "." : rawOf(job.name);
  const path = rawPath.join(parent.path, name);
  const pathBytes = Buffer.from(path, "latin1");
  // A trailing slash requires a directory, or a link to one.
  const isDirectory = statAt(parent.entry(name), shown).isDirectory();
  using target = job.follow && !isDirectory ? openInRoot(root, pathBytes, { shown }) : undefined;
  if (job.kind === "stat") {
    const entry = target?.entry(".") ?? parent.entry(name);
    const stat = statAt(entry, shown);
    // The target need not exist: `docker cp` creates that file.
    const linkTarget = stat.isSymbolicLink() ? String(displayPath(canonicalInRoot(root, pathBytes, { shown }))) : "";
    return { size: stat.size, mode: goFileMode(stat), mtime: rfc3339Nano(stat.mtimeMs), linkTarget };
  }
  if (!output) throw new Error("there is no output stream for the archive");
  const emptied = (target?.path ?? path) === "/" ? kernelDirectories : [];
  await packTree(target ?? parent, output, { entry: target ? "." : name, name: rawOf(job.name), emptied });
  return {};
}

function requireDirectory(root: string, dir: string, shown: string): void {
  using found = openInRoot(root, dir, { shown, leaf: true });
  if (!found.stat.isDirectory()) throw invalid("extraction point is not a directory");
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

function statAt(path: EntryPath, shown: string): Stats {
  try {
    return lstatSync(path);
  } catch (error) {
    if (errnoOf(error) === "ENOENT") throw notFound(`Could not find the file ${shown}`);
    if (errnoOf(error) === "ENAMETOOLONG") throw invalid(`file name too long: ${shown}`);
    throw error;
  }
}

/**
 * Opens a path inside a root file system, one component at a time. Symlinks are read and resolved here, never followed
 * by the kernel, so a container process that swaps a directory for a symlink (a TOCTOU race) cannot make us escape the
 * root.
 */
import { closeSync, constants, mkdirSync, openSync, readlinkSync } from "node:fs";
import { posix } from "node:path";
import { errnoOf, invalid, notFound } from "../../base/errors.ts";

export const MAX_LINKS = 40;
/** O_PATH, for which Node has no constant: opens a file without read or write access. */
const PATH_ONLY = 0o10000000 | constants.O_NOFOLLOW;
const DIRECTORY = constants.O_RDONLY | constants.O_DIRECTORY | constants.O_NOFOLLOW;

/** An open directory. It stays valid if its path changes. */
export interface OpenDir extends Disposable {
  readonly fd: number;
  /** Its path inside the root, with symlinks resolved. */
  readonly path: string;
  /** The path of an entry of this directory, for system calls that do not follow a final symlink. */
  entry(name: string): string;
  /** Like `entry`, for a name given as bytes. */
  entryOf(name: Buffer): Buffer;
}

/** Returns a symlink's target, or undefined for other files. With `make`, creates a missing directory. */
function linkText(path: Buffer, make: boolean): string | undefined {
  try {
    return readlinkSync(path, { encoding: "latin1" });
  } catch (error) {
    if (errnoOf(error) === "EINVAL") return undefined;
    if (errnoOf(error) !== "ENOENT" || !make) throw error;
    mkdirSync(path, 0o755);
    return undefined;
  }
}

interface OpenOptions {
  /** The path in messages. */
  readonly shown?: string;
  /** Create missing directories, except those that only a symlink's target names. */
  readonly make?: boolean;
  /** Allow the last component to be any type of file. It is opened with O_PATH. */
  readonly leaf?: boolean;
  /** Refuse absolute links and ".." above the root, instead of ending them at the root. */
  readonly beneath?: boolean;
}

/** `path` may be a Buffer, because file names need not be UTF-8. */
export function openInRoot(root: string, path: string | Buffer, options: OpenOptions = {}): OpenDir {
  const { shown = path.toString(), make = false, leaf = false, beneath = false } = options;
  const escaping = () => invalid(`cannot access path ${shown}: path concatenation escapes the base directory`);
  // The open ancestors, for "..". The root is at the bottom and is never popped.
  const stack = [openSync(root, constants.O_RDONLY | constants.O_DIRECTORY)];
  const top = () => stack.at(-1) ?? -1;
  const names: string[] = [];
  // One character per byte from here on.
  let rest = Buffer.from(path).toString("latin1").split("/").filter(Boolean);
  let links = 0;
  // Number of upcoming components that come from a symlink's target.
  let linked = 0;
  try {
    while (rest.length > 0) {
      const [part = "", ...after] = rest;
      rest = after;
      const own = linked === 0;
      if (!own) linked--;
      if (part === ".") continue;
      if (part === "..") {
        if (stack.length > 1) closeSync(stack.pop() ?? -1);
        else if (beneath) throw escaping();
        continue;
      }
      const here = Buffer.from(`/proc/self/fd/${top()}/${part}`, "latin1");
      const target = linkText(here, make && own);
      if (target === undefined) {
        names[stack.length - 1] = part;
        stack.push(openSync(here, leaf && rest.length === 0 ? PATH_ONLY : DIRECTORY));
        continue;
      }
      if (++links > MAX_LINKS) throw invalid(`too many levels of symbolic links in ${shown}`);
      if (beneath && posix.isAbsolute(target)) throw escaping();
      if (posix.isAbsolute(target)) while (stack.length > 1) closeSync(stack.pop() ?? -1);
      const parts = target.split("/").filter(Boolean);
      linked += parts.length;
      rest = [...parts, ...rest];
    }
  } catch (error) {
    for (const fd of stack) closeSync(fd);
    if (errnoOf(error) === "ENOENT") throw notFound(`Could not find the file ${shown}`);
    if (errnoOf(error) === "ENAMETOOLONG") throw invalid(`file name too long: ${shown}`);
    if (errnoOf(error) === "ENOTDIR" || errnoOf(error) === "ELOOP") throw invalid(`not a directory: ${shown}`);
    throw error;
  }
  const fd = stack.pop() ?? -1;
  for (const other of stack) closeSync(other);
  return {
    fd,
    path: Buffer.from(`/${names.slice(0, stack.length).join("/")}`, "latin1").toString(),
    entry: (name) => `/proc/self/fd/${fd}/${name}`,
    entryOf: (name) => Buffer.concat([Buffer.from(`/proc/self/fd/${fd}/`), name]),
    [Symbol.dispose]: () => closeSync(fd),
  };
}

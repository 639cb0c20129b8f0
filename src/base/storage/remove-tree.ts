/**
 * The only recursive removal in the code base, as a test enforces. It never follows a symlink and never crosses a mount
 * point, not even a bind mount of the same file system, because mounted data has another owner. `rm` cannot guarantee
 * that, since a path can change between its check and its removal (TOCTOU). Here the path to the tree is resolved once,
 * and every later step is relative to an open directory whose mount is known.
 */
import {
  closeSync,
  constants,
  fstatSync,
  lstatSync,
  openSync,
  type PathLike,
  readdirSync,
  readFileSync,
  rmdirSync,
  unlinkSync,
} from "node:fs";
import { readdir } from "node:fs/promises";
import { resolve } from "node:path";
import { createYielder } from "../yield.ts";
import { errnoOf, messageOf, SkeinError } from "../errors.ts";
import { closeLast } from "./file.ts";

/** Node has no constant for O_PATH. It needs neither read permission nor a responsive network file system. */
const O_PATH = 0o10000000;
/** How often a directory is emptied again if another process keeps filling it. */
const MAX_RETRIES = 10;
/** Listing a directory above this size, about ten thousand entries, would block the event loop noticeably. */
const LARGE_DIRECTORY = 256 * 1024;

/**
 * Removes a tree, a file or a symlink (not its target). A missing path is not an error. Entries that cannot be removed
 * remain, with their parents; the rest is removed, and then an error lists the obstacles. A path given as a Buffer must
 * be absolute.
 */
export function removeTree(path: string | Buffer): void {
  // Fast path: most paths are a single file or missing, and one unlink has no race.
  const failure = attempt(() => unlinkNow(typeof path === "string" ? resolve(path) : path));
  if (!failure || errnoOf(failure) === "ENOENT") return;
  const walk = removal(path);
  for (let step = walk.next(); !step.done;) {
    const job = step.value;
    step = walk.next(
      attempt(() => ("list" in job ? job.take(readdirSync(job.list, "latin1")) : unlinkNow(job.unlink))),
    );
  }
}

/**
 * Unlinks a file and returns a descriptor whose close frees it. The caller checks the size only afterwards, because the
 * path may be the mount point of an unresponsive server.
 */
function unlinkHeld(path: PathLike): number {
  const held = openSync(path, O_PATH | constants.O_NOFOLLOW);
  try {
    unlinkSync(path);
  } catch (error) {
    closeSync(held);
    throw error;
  }
  return held;
}

const unlinkNow = (path: PathLike): void => void closeLast(unlinkHeld(path));

/**
 * Like `removeTree`, for trees of any size. It yields to the event loop every few milliseconds, and lists and frees
 * large entries on a pool thread. Small entries are handled inline: on a busy host the round trip to the pool would
 * limit it to a hundred files a second.
 */
export async function removeTreeLater(path: string): Promise<void> {
  const walk = removal(path);
  const maybeYield = createYielder();
  for (let step = walk.next(); !step.done;) {
    await maybeYield();
    let failure: unknown;
    try {
      const job = step.value;
      if ("list" in job) {
        const isLarge = lstatSync(job.list).size > LARGE_DIRECTORY;
        job.take(isLarge ? await readdir(job.list, "latin1") : readdirSync(job.list, "latin1"));
      } else await closeLast(unlinkHeld(job.unlink));
    } catch (error) {
      failure = error;
    }
    step = walk.next(failure);
  }
}

/**
 * A step that may be slow. Names are latin1 strings, one character per byte, because a container may use any bytes in
 * them.
 */
type Job = { readonly unlink: PathLike } | { readonly list: PathLike; readonly take: (names: string[]) => void };

/** A directory on the path from the root of the tree to the current position. */
interface Level {
  readonly name: Buffer;
  readonly identity: string;
  todo: string[];
  /** Whether an entry in it could not be removed. */
  kept: boolean;
  again: number;
}

/** Yields each step and receives its error, if any. Keeps only one directory open at any depth. */
function* removal(tree: string | Buffer): Generator<Job, void, unknown> {
  const whole = typeof tree === "string" ? Buffer.from(resolve(tree)) : tree;
  const path = whole.toString();
  if (path === "/") throw new SkeinError("internal", "refusing to remove /");
  const left: unknown[] = [];
  const cut = whole.lastIndexOf("/");
  const above = cut === 0 ? Buffer.from("/") : whole.subarray(0, cut);
  let here = openDirectory(above, 0);
  if (here === undefined) return;
  try {
    const mount = mountOf(here);
    const levels: Level[] = [{ ...level(above, here), todo: [whole.toString("latin1", cut + 1)] }];
    const at = (name: Buffer): Buffer => Buffer.concat([Buffer.from(`/proc/self/fd/${here}/`), name]);
    const keep = (where: Level, name: Buffer, why: string): void => {
      where.kept = true;
      left.push(`${[...levels.map((each) => each.name), name].join("/")}: ${why}`);
    };
    for (let current = levels[0]; current; current = levels.at(-1)) {
      const text = current.todo.pop();
      if (text === undefined) {
        levels.pop();
        const parent = levels.at(-1);
        if (!parent) break;
        here = leave(here, parent, path);
        if (current.kept) parent.kept = true;
        else {
          const failure = attempt(() => rmdirSync(at(current.name)));
          if (errnoOf(failure) === "ENOTEMPTY" && parent.again++ < MAX_RETRIES)
            parent.todo.push(current.name.toString("latin1"));
          else if (failure && errnoOf(failure) !== "ENOENT") keep(parent, current.name, reasonOf(failure));
        }
        continue;
      }
      const name = Buffer.from(text, "latin1");
      const failure = yield { unlink: at(name) };
      if (!failure || errnoOf(failure) === "ENOENT") continue;
      if (errnoOf(failure) !== "EISDIR") {
        keep(current, name, reasonOf(failure));
        continue;
      }
      const below = openDirectory(at(name), constants.O_NOFOLLOW);
      if (below === undefined) {
        // The entry is no longer a directory.
        if (current.again++ < MAX_RETRIES) current.todo.push(text);
      } else if (mountOf(below) !== mount) {
        closeSync(below);
        keep(current, name, "something is mounted there");
      } else {
        closeSync(here);
        here = below;
        const next = level(name, here);
        levels.push(next);
        const take = (names: string[]) => {
          next.todo = names;
        };
        const unlisted = yield { list: `/proc/self/fd/${here}/`, take };
        if (unlisted) {
          next.kept = true;
          left.push(`${levels.map((each) => each.name).join("/")}: ${reasonOf(unlisted)}`);
        }
      }
    }
  } finally {
    closeSync(here);
  }
  if (left.length === 0) return;
  const more = left.length > 3 ? ` and ${left.length - 3} more` : "";
  throw new SkeinError("internal", `cannot remove ${path}: ${left.slice(0, 3).join("; ")}${more}`);
}

const level = (name: Buffer, fd: number): Level => ({
  name,
  identity: identityOf(fd),
  todo: [],
  kept: false,
  again: 0,
});

/** Ascends to the parent directory and verifies its identity, because the tree may have been moved meanwhile. */
function leave(here: number, parent: Level, path: string): number {
  const above = openSync(`/proc/self/fd/${here}/..`, O_PATH | constants.O_DIRECTORY);
  if (identityOf(above) !== parent.identity) {
    closeSync(above);
    throw new SkeinError("internal", `cannot remove ${path}: its directories are being moved`);
  }
  closeSync(here);
  return above;
}

function openDirectory(path: PathLike, flags: number): number | undefined {
  try {
    return openSync(path, O_PATH | constants.O_DIRECTORY | flags);
  } catch (error) {
    if (["ENOENT", "ENOTDIR", "ELOOP"].includes(errnoOf(error) ?? "")) return undefined;
    throw error;
  }
}

/** The mount ID of an open file. The kernel does not reuse it while the file is open. */
function mountOf(fd: number): string {
  const id = /^mnt_id:\s*(\d+)/m.exec(readFileSync(`/proc/self/fdinfo/${fd}`, "utf8"))?.[1];
  if (id === undefined) throw new SkeinError("internal", "the kernel does not report mount IDs in /proc/self/fdinfo");
  return id;
}

/**
 * Whether an entry of the open directory `dir` is a mount point. The kernel refuses to remove one only if the mount is
 * in the caller's namespace.
 */
export function isMountPoint(entry: PathLike, dir: number): boolean {
  const fd = openSync(entry, O_PATH | constants.O_NOFOLLOW);
  try {
    return mountOf(fd) !== mountOf(dir);
  } finally {
    closeSync(fd);
  }
}

function identityOf(fd: number): string {
  const { dev, ino } = fstatSync(fd, { bigint: true });
  return `${dev}:${ino}`;
}

function attempt(action: () => void): unknown {
  try {
    action();
  } catch (error) {
    return error;
  }
  return undefined;
}

const reasonOf = (error: unknown): string =>
  errnoOf(error) === "EBUSY"
    ? "something is mounted there"
    : (/^\w+: ([^,]+)/.exec(messageOf(error))?.[1] ?? messageOf(error));

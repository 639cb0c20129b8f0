/**
 * The only recursive removal of the house (a test holds that). It never follows a link and never crosses a mount point,
 * bind mounts of the same file system included: what is mounted below a tree belongs to somebody else. `rm` cannot promise
 * that, since between its look at a path and its removal the path may come to mean something else. Here the way to the
 * tree is resolved once, and from there every step starts at an open directory whose mount is known.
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

/** Opens no more than the name: neither rights to read nor a living file server are needed. Node has no name for it. */
const O_PATH = 0o10000000;
/** How often a directory is emptied again that somebody fills meanwhile. */
const AGAIN = 10;
/** Bytes of a directory whose listing takes longer than a turn: some ten thousand names. */
const LARGE_DIRECTORY = 256 * 1024;

/**
 * Removes a tree, or a file, or a link (not what it points to). No error when nothing is there. What cannot go stays,
 * with the directories above it, the rest goes; then it throws and says what was in the way. A path in bytes is absolute.
 */
export function removeTree(path: string | Buffer): void {
  // Most are one file, or not there: one step, in which the way cannot change.
  const failure = attempt(() => unlinkNow(typeof path === "string" ? resolve(path) : path));
  if (!failure || errnoOf(failure) === "ENOENT") return;
  const walk = removal(path);
  for (let step = walk.next(); !step.done; ) {
    const job = step.value;
    step = walk.next(
      attempt(() => ("list" in job ? job.take(readdirSync(job.list, "latin1")) : unlinkNow(job.unlink))),
    );
  }
}

/**
 * Takes a file's name and gives the file, which is freed when that is closed. Its size is asked only then: what has the name may
 * be a mount, whose server may be silent.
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
 * The same for trees of any size: others get their turn every few milliseconds, and what is large is listed and freed on another
 * thread. Not what is small: on a busy machine each would wait for its turn there and back, a hundred files a second.
 */
export async function removeTreeLater(path: string): Promise<void> {
  const walk = removal(path);
  const breath = createYielder();
  for (let step = walk.next(); !step.done; ) {
    await breath();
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

/** What takes its time. Names are bytes, since a container may use any: here strings with one character for each. */
type Job = { readonly unlink: PathLike } | { readonly list: PathLike; readonly take: (names: string[]) => void };

/** A directory on the way down. */
interface Level {
  readonly name: Buffer;
  readonly identity: string;
  todo: string[];
  /** Something in it stays. */
  kept: boolean;
  again: number;
}

/** Yields what is to be done, and wants to hear what came of it. Holds one directory open, however deep the tree is. */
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
          if (errnoOf(failure) === "ENOTEMPTY" && parent.again++ < AGAIN)
            parent.todo.push(current.name.toString("latin1"));
          else if (failure && errnoOf(failure) !== "ENOENT") keep(parent, current.name, wordsOf(failure));
        }
        continue;
      }
      const name = Buffer.from(text, "latin1");
      const failure = yield { unlink: at(name) };
      if (!failure || errnoOf(failure) === "ENOENT") continue;
      if (errnoOf(failure) !== "EISDIR") {
        keep(current, name, wordsOf(failure));
        continue;
      }
      const below = openDirectory(at(name), constants.O_NOFOLLOW);
      if (below === undefined) {
        // No directory any more.
        if (current.again++ < AGAIN) current.todo.push(text);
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
          left.push(`${levels.map((each) => each.name).join("/")}: ${wordsOf(unlisted)}`);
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

/** Back to the directory above, which must be the one that we came from: the tree may have been moved meanwhile. */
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

/** The kernel's number of the mount in which an open file lies. No other mount gets it while the file is open. */
function mountOf(fd: number): string {
  const id = /^mnt_id:\s*(\d+)/m.exec(readFileSync(`/proc/self/fdinfo/${fd}`, "utf8"))?.[1];
  if (id === undefined) throw new SkeinError("internal", "the kernel does not tell in which mount a file lies");
  return id;
}

/** Of an entry of the open directory `dir`. The kernel refuses to remove one only where the mount is of the caller's namespace. */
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

const wordsOf = (error: unknown): string =>
  errnoOf(error) === "EBUSY"
    ? "something is mounted there"
    : (/^\w+: ([^,]+)/.exec(messageOf(error))?.[1] ?? messageOf(error));

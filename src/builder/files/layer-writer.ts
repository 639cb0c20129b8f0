/**
 * Writes files into an open layer. The layer has no other writer, so it is written directly rather than through a
 * mount, and a file that keeps its owner and mode is hard-linked instead of copied. Symbolic links in the image are
 * resolved by `Tree`, and every directory that is written to has been verified to be a directory.
 */
import { errnoOf, invalid } from "../../base/errors.ts";
import { type BulkYielder, createBulkYielder } from "../../base/bulk.ts";
import { copyAttributes, makeNode } from "../../runtime/libc.ts";
import type { OpenLayer } from "../../runtime/types.ts";
import {
  displayPath,
  settledPath,
  type Raw,
  raw,
  rawChild,
  rawOf,
  rawPath,
  sliceRaw,
  splitRaw,
} from "../../runtime/paths/byte-paths.ts";
import { recordHardlinks, sharedFiles } from "./hardlinks.ts";
import type { PatternMatches, Patterns } from "./patterns.ts";
import type { Selected } from "./select.ts";
import { type Node, Tree } from "../../runtime/paths/tree.ts";
import {
  chmodSync,
  constants,
  copyFileSync,
  lchownSync,
  linkSync,
  lstatIfAny,
  lstatSync,
  lutimesSync,
  mkdirSync,
  readRawLink,
  type SettledPath,
  type Stats,
  symlinkSync,
  unlinkSync,
  writeExclusive,
  copyFileLater,
} from "../../runtime/paths/calls.ts";
import { Semaphore } from "../../base/async.ts";

/** Copying this many files is no slower than scanning an image for hard links. */
const MIN_FILES_FOR_SCAN = 500;
/** Larger files are copied on the thread pool, one at a time, so that its other users need not wait. */
const LARGE_FILE_BYTES = 4 << 20;
const largeCopies = new Semaphore(() => 1);

/** A destination is created without yielding, in time that grows with the square of its depth. */
const MAX_DESTINATION_DEPTH = 256;

export const SETGID = 0o2000;

export interface Owner {
  readonly uid: number;
  readonly gid: number;
}

export interface PutOptions {
  /** Undefined preserves each file's owner. */
  readonly owner: Owner | undefined;
  /** Overrides each file's mode. */
  readonly mode: ((stat: Stats) => number) | undefined;
  /** Owner and mode of the parent directories that are created for the destination. */
  readonly made?: { readonly owner: Owner | undefined; readonly mode: number | undefined };
  readonly exclude: Patterns;
  readonly signal: AbortSignal;
}

export class LayerFileWriter {
  readonly #upper: Raw;
  readonly #lower: readonly Raw[];
  readonly #image: Tree;
  /** Directories that are in the layer itself. */
  readonly #made = new Set<Raw>([""]);
  /** The directories in `#made` that the lower layers do not have. */
  readonly #fresh = new Set<Raw>();
  readonly #link: boolean;
  /** Inodes that were linked into this layer. */
  readonly #taken = new Set<number>();
  /** For each lower layer, the inodes that have several hard links. Undefined until the scan is worth its cost. */
  #shared: readonly ReadonlySet<number>[] | undefined;
  #copied = 0;

  /** Pass `link: false` if the files will be modified. */
  constructor(layer: OpenLayer, { link = true } = {}) {
    this.#link = link;
    this.#upper = rawOf(layer.upper);
    this.#lower = layer.lower.map(rawOf);
    this.#image = new Tree([layer.upper, ...layer.lower], true);
  }

  /** Writes the files of one COPY. `dest` is absolute, and is a directory if it ends with a slash. */
  async put(tree: Tree, selected: readonly Selected[], dest: string, options: PutOptions): Promise<void> {
    for (const selection of selected) await this.#put(tree, selection, dest, options);
  }

  async #put(tree: Tree, selected: Selected, dest: string, options: PutOptions): Promise<void> {
    const maybeYield = createBulkYielder(options.signal);
    const { exclude } = options;
    const { target, node, parents, itself = false } = selected;
    /** Maps hard-linked source files to their first path in this layer. */
    const names = new Map<string, Raw>();
    /** Directory timestamps are restored after all entries are written, so that layers are reproducible. */
    const directories = new Map<Raw, Stats>();
    const contents = async (
      dir: Node,
      at: Raw,
      below: Raw,
      inherited: PatternMatches | undefined,
      make: () => void,
    ) => {
      for (const name of tree.names(dir)) {
        await maybeYield();
        const path = rawChild(below, name);
        const excluded = exclude.match(path, inherited);
        const child = tree.child(dir, name);
        const directory = child?.stat.isDirectory();
        if (!child || (excluded.matched && !(directory && exclude.hasExceptions))) continue;
        const destination = rawChild(at, name);
        if (!directory) {
          make();
          if (this.#copied === MIN_FILES_FOR_SCAN) await this.#scanHardlinks(maybeYield);
          await this.#file(destination, child, options, names);
          continue;
        }
        let made = false;
        // An excluded directory is still created if one of its entries is included.
        const enter = () => {
          if (made) return;
          make();
          this.#directory(destination, child, options);
          directories.set(destination, child.stat);
          made = true;
        };
        if (!excluded.matched) enter();
        await contents(child, destination, path, excluded.inherited, enter);
      }
    };
    const [dir, name] = this.#destination(dest, target, node, itself, options);
    const ancestors = [...parents, ...(itself && node.stat.isDirectory() ? [{ target: name, node }] : [])];
    for (const parent of ancestors) {
      await maybeYield();
      this.#directory(rawPath.join(dir, parent.target), parent.node, options, false);
    }
    const at = name === "" ? dir : rawPath.join(dir, name);
    if (!node.stat.isDirectory()) {
      await maybeYield();
      await this.#file(at, node, options, names);
      return;
    }
    await contents(node, at, target, selected.inherited, () => {});
    if (at !== "" && this.#made.has(at)) directories.set(at, node.stat);
    for (const [path, { atimeMs, mtimeMs }] of directories)
      lutimesSync(this.#path(path), atimeMs / 1000, mtimeMs / 1000);
  }

  /** Writes a file from memory: a here-document or fetched content. */
  write(dest: string, name: string, data: string | Uint8Array, options: Omit<PutOptions, "exclude" | "signal">): void {
    const [dir, last] = this.#destination(dest, rawOf(name), undefined, false, options);
    // The name of a here-document may contain "..".
    const at = sliceRaw(rawPath.join("/", dir, last), 1);
    this.#removeExisting(at);
    const path = this.#path(at);
    writeExclusive(path, data, 0o644);
    const stat = lstatSync(path);
    const { uid, gid } = options.owner ?? { uid: 0, gid: 0 };
    lchownSync(path, uid, gid);
    chmodSync(path, options.mode?.(stat) ?? 0o644);
  }

  /** Creates a directory and its parents, leaving existing ones unchanged. Returns its path in the image. */
  directory(path: string, owner: Owner | undefined): Raw {
    return this.#make(this.#image.resolve(rawOf(path)).path, owner);
  }

  /** `path` must not contain symbolic links. */
  #make(path: Raw, owner: Owner | undefined, mode = 0o755): Raw {
    if (splitRaw(path).length > MAX_DESTINATION_DEPTH)
      throw invalid(
        `a destination or working directory must not be more than ${MAX_DESTINATION_DEPTH} directories deep`,
      );
    let at: Raw = "";
    const existing = this.#image.trail(path);
    for (const [level, part] of splitRaw(path).filter(Boolean).entries()) {
      const next = rawPath.join(at, part);
      const found = existing[level];
      if (found && !found.stat.isDirectory()) {
        throw invalid(`cannot create directory /${displayPath(path)}: /${displayPath(next)} is a file`);
      }
      if (!found) {
        this.#enter(at);
        mkdirSync(this.#path(next), 0o700);
        // The kernel hands down the group and the setgid bit of a setgid parent.
        const inherited = lstatSync(this.#path(next)).mode & SETGID;
        if (owner) lchownSync(this.#path(next), owner.uid, owner.gid);
        chmodSync(this.#path(next), mode | inherited);
        this.#made.add(next);
        this.#fresh.add(next);
      }
      at = next;
    }
    return at;
  }

  #path(at: Raw): SettledPath {
    return settledPath(raw`${this.#upper}/${at}`);
  }

  /**
   * Creates the destination directory and returns it with the name to use in it. With `itself`, a directory keeps its
   * name.
   */
  #destination(
    dest: string,
    target: Raw,
    node: Node | undefined,
    itself: boolean,
    { made }: Pick<PutOptions, "made">,
  ): [dir: Raw, name: Raw] {
    const { path, node: there } = this.#image.resolve(rawOf(dest));
    const whole = itself || node?.stat.isDirectory() === true;
    if (whole && there && !there.stat.isDirectory()) throw invalid(`cannot copy to non-directory: ${dest}`);
    if (whole || dest.endsWith("/") || there?.stat.isDirectory())
      return [this.#make(path, made?.owner, made?.mode), target];
    return [this.#make(parentOf(path), made?.owner, made?.mode), rawPath.basename(path)];
  }

  /** Copies a directory of the image up into this layer, with its metadata. */
  #enter(dir: Raw): void {
    if (this.#made.has(dir)) return;
    const existing = this.#image.trail(dir);
    let at: Raw = "";
    for (const [level, name] of splitRaw(dir).entries()) {
      at = rawChild(at, name);
      const below = existing[level];
      if (!below?.stat.isDirectory()) throw invalid(`cannot copy to non-directory: /${displayPath(at)}`);
      if (below.at !== `${this.#upper}/${at}`) {
        mkdirSync(this.#path(at), 0o700);
        this.#applyMetadata(at, below, below.stat, below.stat.mode);
      }
      this.#made.add(at);
    }
  }

  /** Sets owner, mode, extended attributes and timestamps, in an order in which none resets another. */
  #applyMetadata(at: Raw, from: Node, owner: Owner, mode: number): void {
    const path = this.#path(at);
    lchownSync(path, owner.uid, owner.gid);
    if (!from.stat.isSymbolicLink()) {
      chmodSync(path, mode & 0o7777);
      copyAttributes(settledPath(from.at), path);
    }
    lutimesSync(path, from.stat.atimeMs / 1000, from.stat.mtimeMs / 1000);
  }

  /** Creates a directory. With `again`, an existing directory gets the source's metadata. */
  #directory(at: Raw, node: Node, { owner, mode }: PutOptions, again = true): void {
    const there = this.#image.find(at, false)?.node;
    if (there && !there.stat.isDirectory()) throw invalid(`cannot copy to non-directory: /${displayPath(at)}`);
    if (there) {
      this.#enter(at);
      if (!again) return;
    } else {
      this.#enter(parentOf(at));
      mkdirSync(this.#path(at), 0o700);
      this.#fresh.add(at);
    }
    this.#applyMetadata(at, node, owner ?? node.stat, mode?.(node.stat) ?? node.stat.mode);
    this.#made.add(at);
  }

  /** Removes the layer's existing entry at a file's path. */
  #removeExisting(at: Raw): void {
    const dir = parentOf(at);
    this.#enter(dir);
    const path = this.#path(at);
    const own = lstatIfAny(path);
    const there = own ?? (this.#fresh.has(dir) ? undefined : this.#image.find(at, false)?.node.stat);
    if (there?.isDirectory()) throw invalid(`cannot replace to directory /${displayPath(at)} with file`);
    if (own) unlinkSync(path);
  }

  async #file(at: Raw, node: Node, { owner, mode }: PutOptions, names: Map<string, Raw>): Promise<void> {
    const { stat } = node;
    this.#removeExisting(at);
    const path = this.#path(at);
    const wanted = mode && !stat.isSymbolicLink() ? mode(stat) : stat.mode;
    const same =
      (!owner || (owner.uid === stat.uid && owner.gid === stat.gid)) && (wanted & 0o7777) === (stat.mode & 0o7777);
    if (stat.isFile()) {
      const file = `${stat.dev}:${stat.ino}`;
      const first = stat.nlink > 1 ? names.get(file) : undefined;
      if (first !== undefined) {
        linkSync(this.#path(first), path);
        return;
      }
      names.set(file, at);
      if (same && this.#link && this.#linked(node, path)) return;
      const flags = constants.COPYFILE_EXCL | constants.COPYFILE_FICLONE;
      if (stat.size <= LARGE_FILE_BYTES) copyFileSync(settledPath(node.at), path, flags);
      else await largeCopies.run(() => copyFileLater(settledPath(node.at), path, flags));
    } else if (stat.isSymbolicLink()) symlinkSync(Buffer.from(readRawLink(settledPath(node.at)), "latin1"), path);
    else if (stat.isSocket()) return;
    else makeNode(path, stat.mode, stat.rdev);
    this.#applyMetadata(at, node, owner ?? stat, wanted);
  }

  async #scanHardlinks(maybeYield: BulkYielder): Promise<void> {
    this.#shared ??= await Promise.all(this.#lower.map((layer) => sharedFiles(layer, maybeYield)));
  }

  /**
   * Hard-links a file if that is safe. Two paths in an image may only share an inode if they did in the source, because
   * `mv a b` does nothing when both are the same file. So each file is linked at most once, and never if the image
   * already contains it.
   */
  #linked({ at }: Node, path: SettledPath): boolean {
    if (this.#lower.some((layer) => at.startsWith(`${layer}/`))) return false;
    // Check now, because another stage may have just linked the file.
    const { ino, nlink } = lstatSync(settledPath(at));
    const elsewhere = nlink > 1 && (this.#shared?.some((files) => files.has(ino)) ?? true);
    if (elsewhere || this.#taken.has(ino)) {
      this.#copied++;
      return false;
    }
    try {
      linkSync(settledPath(at), path);
      this.#taken.add(ino);
      recordHardlinks(at);
      return true;
    } catch (error) {
      // The file is on another file system, or the file system has no hard links.
      if (["EXDEV", "EPERM", "EMLINK"].includes(errnoOf(error) ?? "")) return false;
      throw error;
    }
  }
}

const parentOf = (path: Raw): Raw => {
  const parent = rawPath.dirname(path);
  return parent === "." ? "" : parent;
};

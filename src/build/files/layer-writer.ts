/**
 * Puts files into an open layer. The layer is no image yet and nobody else writes to it, so it is written where it lies, not
 * through a mount: a file that keeps its owner and mode is linked, not copied. What a link of the image leads to is found by
 * the link's text (`Tree`), and every directory that is written into was seen to be one.
 */
import {
  chmodSync,
  constants,
  copyFileSync,
  lchownSync,
  linkSync,
  lstatSync,
  lutimesSync,
  mkdirSync,
  readlinkSync,
  type Stats,
  symlinkSync,
  unlinkSync,
  writeFileSync,
} from "node:fs";
import { posix } from "node:path";
import { errnoOf, invalid } from "../../base/errors.ts";
import { copyAttributes, makeNode } from "../../runtime/libc.ts";
import type { OpenLayer } from "../../runtime/types.ts";
import { breather } from "./breath.ts";
import type { Above, Patterns } from "./patterns.ts";
import { place, type Raw, rawOf, shown } from "./byte-paths.ts";
import type { Selected } from "./select.ts";
import { recordHardlinks, sharedFiles } from "./hardlinks.ts";
import { type Node, Tree } from "./tree.ts";

/** Copying as many files takes no longer than looking through an image. */
const FEW = 500;

export const SETGID = 0o2000;

export interface Owner {
  readonly uid: number;
  readonly gid: number;
}

export interface PutOptions {
  /** Absent: each file keeps its own. */
  readonly owner: Owner | undefined;
  /** The mode that a file gets in place of its own. */
  readonly mode: ((stat: Stats) => number) | undefined;
  /** Of the directories that are created on the way to the destination. */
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
  /** Those of them that the image below has not. */
  readonly #fresh = new Set<Raw>();
  readonly #link: boolean;
  /** Inodes that were linked into this layer. */
  readonly #taken = new Set<number>();
  /** Those that the image has and others too; unknown until it pays to look for them. */
  #shared: readonly ReadonlySet<number>[] | undefined;
  #copied = 0;

  /** `link: false` where somebody will write into the files. */
  constructor(layer: OpenLayer, { link = true } = {}) {
    this.#link = link;
    this.#upper = rawOf(layer.upper);
    this.#lower = layer.lower.map(rawOf);
    this.#image = new Tree([layer.upper, ...layer.lower], true);
  }

  /** Files of one COPY; `dest` is absolute, and a directory if it ends with a slash. */
  async put(tree: Tree, selected: readonly Selected[], dest: string, options: PutOptions): Promise<void> {
    for (const one of selected) await this.#put(tree, one, dest, options);
  }

  async #put(tree: Tree, selected: Selected, dest: string, options: PutOptions): Promise<void> {
    const breath = breather(options.signal);
    const { exclude } = options;
    const { target, node, parents, itself = false } = selected;
    /** Files that have several names in the source, by the first of them here. */
    const names = new Map<string, Raw>();
    /** Their times are those of the source when nothing is put into them any more: else no two builds give the same layer. */
    const directories = new Map<Raw, Stats>();
    const contents = async (dir: Node, at: Raw, below: Raw, above: Above | undefined, make: () => void) => {
      for (const name of tree.names(dir)) {
        await breath();
        const path = below === "" ? name : `${below}/${name}`;
        const excluded = exclude.match(path, above);
        const child = tree.child(dir, name);
        const directory = child?.stat.isDirectory();
        if (!child || (excluded.matched && !(directory && exclude.hasExceptions))) continue;
        const place = at === "" ? name : `${at}/${name}`;
        if (!directory) {
          make();
          if (this.#copied === FEW) await this.#look(breath);
          this.#file(place, child, options, names);
          continue;
        }
        let made = false;
        // One that is left out is made for what is to be in it all the same.
        const enter = () => {
          if (made) return;
          make();
          this.#directory(place, child, options);
          directories.set(place, child.stat);
          made = true;
        };
        if (!excluded.matched) enter();
        await contents(child, place, path, excluded.above, enter);
      }
    };
    const [dir, name] = this.#destination(dest, target, node, itself, options);
    const above = [...parents, ...(itself && node.stat.isDirectory() ? [{ target: name, node }] : [])];
    for (const parent of above) this.#directory(posix.join(dir, parent.target), parent.node, options, false);
    const at = name === "" ? dir : posix.join(dir, name);
    if (!node.stat.isDirectory()) {
      await breath();
      this.#file(at, node, options, names);
      return;
    }
    await contents(node, at, target, selected.above, () => {});
    if (at !== "" && this.#made.has(at)) directories.set(at, node.stat);
    for (const [path, { atimeMs, mtimeMs }] of directories)
      lutimesSync(this.#path(path), atimeMs / 1000, mtimeMs / 1000);
  }

  /** A file by its text: a here-document, or something that was fetched. */
  write(dest: string, name: string, data: string | Uint8Array, options: Omit<PutOptions, "exclude" | "signal">): void {
    const [dir, last] = this.#destination(dest, rawOf(name), undefined, false, options);
    const at = posix.join(dir, last);
    this.#room(at);
    const path = this.#path(at);
    writeFileSync(path, data, { mode: 0o644, flag: "wx" });
    const stat = lstatSync(path);
    const { uid, gid } = options.owner ?? { uid: 0, gid: 0 };
    lchownSync(path, uid, gid);
    chmodSync(path, options.mode?.(stat) ?? 0o644);
  }

  /** A directory with all above it; what is there stays as it is. Gives its path in the image. */
  directory(path: string, owner: Owner | undefined): Raw {
    return this.#make(this.#image.resolve(rawOf(path)).path, owner);
  }

  /** No part of `path` is a link. */
  #make(path: Raw, owner: Owner | undefined, mode = 0o755): Raw {
    let at: Raw = "";
    for (const part of path.split("/").filter(Boolean)) {
      const next = posix.join(at, part);
      const found = this.#image.find(next, false)?.node;
      if (found && !found.stat.isDirectory()) {
        throw invalid(`cannot make directory /${shown(path)}: /${shown(next)} is a file`);
      }
      if (!found) {
        this.#enter(at);
        mkdirSync(this.#path(next), { mode: 0o700 });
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

  #path(at: Raw): string | Buffer {
    return place(`${this.#upper}/${at}`);
  }

  /** Where something goes: the directory, which is made, and the name in it. `itself`: a directory keeps its name. */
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
    return [this.#make(parentOf(path), made?.owner, made?.mode), posix.basename(path)];
  }

  /** Makes sure that the layer itself has a directory of the image, with all that is to be said of it. */
  #enter(dir: Raw): void {
    if (this.#made.has(dir)) return;
    this.#enter(parentOf(dir));
    const below = this.#image.find(dir, false)?.node;
    if (!below?.stat.isDirectory()) throw invalid(`cannot copy to non-directory: /${shown(dir)}`);
    if (below.at !== `${this.#upper}/${dir}`) {
      mkdirSync(this.#path(dir), { mode: 0o700 });
      this.#dress(dir, below, below.stat, below.stat.mode);
    }
    this.#made.add(dir);
  }

  /** Owner, mode, attributes and times, in the order in which one does not undo the other. */
  #dress(at: Raw, from: Node, owner: Owner, mode: number): void {
    const path = this.#path(at);
    lchownSync(path, owner.uid, owner.gid);
    if (!from.stat.isSymbolicLink()) {
      chmodSync(path, mode & 0o7777);
      copyAttributes(place(from.at), path);
    }
    lutimesSync(path, from.stat.atimeMs / 1000, from.stat.mtimeMs / 1000);
  }

  /** One that is there gets what the new one has to say of itself, if that is wanted. */
  #directory(at: Raw, node: Node, { owner, mode }: PutOptions, again = true): void {
    const there = this.#image.find(at, false)?.node;
    if (there && !there.stat.isDirectory()) throw invalid(`cannot copy to non-directory: /${shown(at)}`);
    if (there) {
      this.#enter(at);
      if (!again) return;
    } else {
      this.#enter(parentOf(at));
      mkdirSync(this.#path(at), { mode: 0o700 });
      this.#fresh.add(at);
    }
    this.#dress(at, node, owner ?? node.stat, mode?.(node.stat) ?? node.stat.mode);
    this.#made.add(at);
  }

  /** What the layer has at the place of a file goes. */
  #room(at: Raw): void {
    const dir = parentOf(at);
    this.#enter(dir);
    const path = this.#path(at);
    const own = lstatSync(path, { throwIfNoEntry: false });
    const there = own ?? (this.#fresh.has(dir) ? undefined : this.#image.find(at, false)?.node.stat);
    if (there?.isDirectory()) throw invalid(`cannot replace to directory /${shown(at)} with file`);
    if (own) unlinkSync(path);
  }

  #file(at: Raw, node: Node, { owner, mode }: PutOptions, names: Map<string, Raw>): void {
    const { stat } = node;
    this.#room(at);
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
      copyFileSync(place(node.at), path, constants.COPYFILE_EXCL | constants.COPYFILE_FICLONE);
    } else if (stat.isSymbolicLink()) symlinkSync(readlinkSync(place(node.at), { encoding: "buffer" }), path);
    else if (stat.isSocket()) return;
    else makeNode(path, stat.mode, stat.rdev);
    this.#dress(at, node, owner ?? stat, wanted);
  }

  async #look(breath: () => Promise<void> | undefined): Promise<void> {
    this.#shared ??= await Promise.all(this.#lower.map((layer) => sharedFiles(layer, breath)));
  }

  /**
   * One file may have two names in the layers of an image only if it had them before: `mv a b` does nothing where both are
   * the same file. So a file is linked once, and none that the image has already.
   */
  #linked({ at }: Node, path: string | Buffer): boolean {
    if (this.#lower.some((layer) => at.startsWith(`${layer}/`))) return false;
    // Asked now: another stage may have linked it a moment ago.
    const { ino, nlink } = lstatSync(place(at));
    const elsewhere = nlink > 1 && (this.#shared?.some((files) => files.has(ino)) ?? true);
    if (elsewhere || this.#taken.has(ino)) {
      this.#copied++;
      return false;
    }
    try {
      linkSync(place(at), path);
      this.#taken.add(ino);
      recordHardlinks(at);
      return true;
    } catch (error) {
      // Another file system, or one without links.
      if (["EXDEV", "EPERM", "EMLINK"].includes(errnoOf(error) ?? "")) return false;
      throw error;
    }
  }
}

const parentOf = (path: Raw): Raw => {
  const parent = posix.dirname(path);
  return parent === "." ? "" : parent;
};

/**
 * Reads the files of a context or image from a stack of directories with overlayfs semantics, without mounting them.
 * Symbolic links are resolved in user space and cannot escape the tree. Nodes hold paths rather than descriptors, so
 * no container may be able to write to these directories.
 */
import { lstatSync, readFileSync, type Stats } from "node:fs";
import { invalid } from "../../base/errors.ts";
import { OVERLAY_ATTRIBUTES } from "../../kernel/process/user-namespace.ts";
import { extendedAttribute } from "../libc.ts";
import { settledPath, type Raw, raw, rawOf, splitRaw } from "./byte-paths.ts";
import { type EntryPath, listRawNamesSync, readRawLink, type SettledPath } from "./calls.ts";
import { type PathSource, resolvePath } from "./resolve.ts";

export interface Node {
  readonly stat: Stats;
  /** The path on this host. */
  readonly at: Raw;
  /** For a directory, all directories that are merged into it, topmost first. */
  readonly layers: readonly Raw[];
}

const statOf = (path: Raw): Stats | undefined => lstatSync(settledPath(path), { throwIfNoEntry: false });
export const isWhiteout = (stat: Stats | undefined): boolean => stat?.rdev === 0 && stat.isCharacterDevice();
export const isOpaque = (directory: EntryPath | SettledPath): boolean =>
  extendedAttribute(directory, `${OVERLAY_ATTRIBUTES}opaque`) === "y";

export class Tree implements PathSource<Node> {
  readonly directories: readonly string[];
  readonly root: Node;
  /** True for an image, in which whiteouts apply. */
  readonly #merged: boolean;

  /** `directories` lists the layers, topmost first, as ordinary strings rather than `Raw` paths. */
  constructor(directories: readonly string[], merged: boolean) {
    const layers = directories.map(rawOf);
    this.directories = directories;
    this.#merged = merged;
    const at = layers[0] ?? raw`/var/empty`;
    const stat = statOf(at) ?? lstatSync("/");
    this.root = { stat, at, layers };
  }

  child(dir: Node, name: Raw): Node | undefined {
    if (name === ".." || name.includes("/")) return undefined;
    const layers: Raw[] = [];
    let first: Stats | undefined;
    for (const layer of dir.layers) {
      const at = raw`${layer}/${name}`;
      const stat = statOf(at);
      if (!stat) continue;
      if (this.#merged && isWhiteout(stat)) break;
      if (!stat.isDirectory()) {
        if (first) break;
        return { stat, at, layers: [] };
      }
      first ??= stat;
      layers.push(at);
      if (dir.layers.length === 1 || isOpaque(settledPath(at))) break;
    }
    return first && { stat: first, at: layers[0] ?? "", layers };
  }

  linkTarget({ at, stat }: Node): Raw | undefined {
    return stat.isSymbolicLink() ? readRawLink(settledPath(at)) : undefined;
  }

  layerCount(dir: Node): number {
    return dir.layers.length;
  }

  /** Returns the names in all layers of a directory, including those that a whiteout hides. */
  candidates(dir: Node): Raw[] {
    return [...new Set(dir.layers.flatMap(list))];
  }

  /** Returns the entry names in byte order, independent of locale. */
  names(dir: Node): Raw[] {
    const [only, ...more] = dir.layers;
    if (only !== undefined && more.length === 0 && !this.#merged) return list(only).sort();
    return this.candidates(dir)
      .filter((name) => this.child(dir, name) !== undefined)
      .sort();
  }

  /** The content of a file, links followed; undefined where there is none. */
  read(path: string, limit: number): Buffer | undefined {
    const node = this.find(rawOf(path), true)?.node;
    if (!node?.stat.isFile()) return undefined;
    if (node.stat.size > limit) throw invalid(`${path} is too large: ${node.stat.size} bytes, the limit is ${limit}`);
    return readFileSync(settledPath(node.at));
  }

  /**
   * Returns the node at a path and its resolved path. Intermediate links are always followed, the last one only with
   * `followLast`.
   */
  find(path: Raw, followLast: boolean): { path: Raw; node: Node } | undefined {
    const { path: found, entry: node } = resolvePath<Node>(this, path, { keepLastLink: !followLast });
    return node && { path: found, node };
  }

  /** Like `find` with all links followed, for a path that is to be created. Missing components are kept as written. */
  resolve(path: Raw): { path: Raw; node: Node | undefined } {
    const { path: found, entry: node } = resolvePath<Node>(this, path, { allowMissing: true });
    return { path: found, node };
  }

  /** Returns the node of each component of a resolved path, as far as they exist. No link is followed. */
  trail(path: Raw): Node[] {
    const nodes: Node[] = [];
    for (const name of splitRaw(path).filter(Boolean)) {
      const node = this.child(nodes.at(-1) ?? this.root, name);
      if (!node) break;
      nodes.push(node);
    }
    return nodes;
  }
}

const list = (dir: Raw): Raw[] => listRawNamesSync(settledPath(dir));

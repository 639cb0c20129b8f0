/**
 * Reads the files of a context or image from a stack of directories with overlayfs semantics, without mounting them.
 * Symbolic links are resolved in user space and cannot escape the tree.
 */
import { lstatSync, readdirSync, readFileSync, readlinkSync, type Stats } from "node:fs";
import { invalid } from "../../base/errors.ts";
import { isOpaque } from "../../runtime/rootfs.ts";
import { place, type Raw, rawOf, shown } from "./byte-paths.ts";

const MAX_LINKS = 40;

export interface Node {
  readonly stat: Stats;
  /** The path on this host. */
  readonly at: Raw;
  /** For a directory, all directories that are merged into it, topmost first. */
  readonly layers: readonly Raw[];
}

const statOf = (path: Raw): Stats | undefined => lstatSync(place(path), { throwIfNoEntry: false });
const isWhiteout = (stat: Stats): boolean => stat.isCharacterDevice() && stat.rdev === 0;

export class Tree {
  readonly root: Node;
  /** True for an image, in which whiteouts apply. */
  readonly #merged: boolean;

  /** `directories`: topmost first, as text. */
  constructor(directories: readonly string[], merged: boolean) {
    const layers = directories.map(rawOf);
    this.#merged = merged;
    const at = layers[0] ?? "/var/empty";
    const stat = statOf(at) ?? lstatSync("/");
    this.root = { stat, at, layers };
  }

  child(dir: Node, name: Raw): Node | undefined {
    const layers: Raw[] = [];
    let first: Stats | undefined;
    for (const layer of dir.layers) {
      const at = `${layer}/${name}`;
      const stat = statOf(at);
      if (!stat) continue;
      if (this.#merged && isWhiteout(stat)) break;
      if (!stat.isDirectory()) {
        if (first) break;
        return { stat, at, layers: [] };
      }
      first ??= stat;
      layers.push(at);
      if (dir.layers.length === 1 || isOpaque(place(at))) break;
    }
    return first && { stat: first, at: layers[0] ?? "", layers };
  }

  /** Returns the entry names in byte order, independent of locale. */
  names(dir: Node): Raw[] {
    const [only, ...more] = dir.layers;
    if (only !== undefined && more.length === 0 && !this.#merged) return list(only).sort();
    const names = new Set(dir.layers.flatMap(list));
    return [...names].filter((name) => this.child(dir, name) !== undefined).sort();
  }

  /** The content of a file, links followed; undefined where there is none. */
  read(path: string, limit: number): Buffer | undefined {
    const node = this.find(rawOf(path), true)?.node;
    if (!node?.stat.isFile()) return undefined;
    if (node.stat.size > limit) throw invalid(`${path} is too large: ${node.stat.size} bytes, the limit is ${limit}`);
    return readFileSync(place(node.at));
  }

  /**
   * Returns the node at a path and its resolved path. Intermediate links are always followed, the last one only with
   * `followLast`.
   */
  find(path: Raw, followLast: boolean): { path: Raw; node: Node } | undefined {
    const { path: found, node } = this.#follow(path, followLast, true);
    return node && { path: found, node };
  }

  /** Like `find` with all links followed, for a path that is to be created. Missing components are kept as written. */
  resolve(path: Raw): { path: Raw; node: Node | undefined } {
    return this.#follow(path, true, false);
  }

  #follow(path: Raw, followLast: boolean, there: boolean): { path: Raw; node: Node | undefined } {
    let rest = path.split("/").filter((part) => part !== "" && part !== ".");
    const way: { name: Raw; node: Node | undefined }[] = [];
    let links = 0;
    while (rest.length > 0) {
      const [name = "", ...after] = rest;
      rest = after;
      if (name === "..") {
        way.pop();
        continue;
      }
      if (name === ".") continue;
      const parent = way.length === 0 ? this.root : way.at(-1)?.node;
      const node = parent && this.child(parent, name);
      const missing = !node || (rest.length > 0 && !node.stat.isSymbolicLink() && !node.stat.isDirectory());
      if (missing && there) return { path, node: undefined };
      if (!node?.stat.isSymbolicLink() || (rest.length === 0 && !followLast)) {
        way.push({ name, node });
        continue;
      }
      if (++links > MAX_LINKS) throw invalid(`too many levels of symbolic links in ${shown(path)}`);
      const target = readlinkSync(place(node.at), { encoding: "latin1" });
      if (target.startsWith("/")) way.length = 0;
      rest = [...target.split("/").filter(Boolean), ...rest];
    }
    const last = way.at(-1);
    return { path: way.map(({ name }) => name).join("/"), node: last ? last.node : this.root };
  }
}

const list = (dir: Raw): Raw[] => readdirSync(place(dir), { encoding: "latin1" });

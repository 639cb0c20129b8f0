/** Resolves the sources of one COPY or ADD to files and their paths below the destination. */
import { posix } from "node:path";
import { notFound, invalid } from "../../base/errors.ts";
import {
  displayPath,
  type Raw,
  raw,
  rawChild,
  rawOf,
  rawPath,
  sliceRaw,
  splitRaw,
} from "../../runtime/paths/byte-paths.ts";
import { type PatternMatches, hasWildcards, Patterns, partMatcher } from "./patterns.ts";
import type { Node, Tree } from "../../runtime/paths/tree.ts";
import { InputBudget } from "../../base/budget.ts";
import { createYielder } from "../../base/yield.ts";

export interface Selected {
  /** Path relative to the destination. "" is the destination itself, which receives a directory's contents. */
  readonly target: Raw;
  readonly node: Node;
  /** Path in the tree, with symbolic links resolved. */
  readonly path: Raw;
  /** Parent directories that are copied too (`--parents`), outermost first. */
  readonly parents: readonly { readonly target: Raw; readonly node: Node }[];
  /** Copy the directory itself, not only its contents. */
  readonly itself?: boolean;
  /** The `--exclude` match state of the target, if it has parent directories. */
  readonly inherited?: PatternMatches;
}

/** Twice the kernel's limit for a path, because each character may be escaped. */
const MAX_SOURCE_LENGTH = 8192;
const MAX_SELECTION_BYTES = 256 << 20;
/** The memory of a selected file apart from its path. */
const ENTRY_BYTES = 512;

/**
 * Limits the memory of a selection and keeps it from blocking the event loop. Wildcards follow symbolic links, so two
 * links to "." double the number of paths with each component of a source.
 */
export const selectionLimits = (signal?: AbortSignal) => ({
  maybeYield: createYielder(signal),
  memory: new InputBudget(MAX_SELECTION_BYTES, "the sources match too many files; copy their directory instead"),
});

interface Search extends ReturnType<typeof selectionLimits> {
  readonly tree: Tree;
  readonly excluded: Patterns;
}

export async function select(
  tree: Tree,
  sources: readonly string[],
  options: { readonly parents: boolean; readonly exclude: readonly string[] },
  limits = selectionLimits(),
): Promise<Selected[]> {
  const search = { ...limits, tree, excluded: new Patterns(options.exclude) };
  const selected: Selected[][] = [];
  for (const source of sources) {
    if (source.length > MAX_SOURCE_LENGTH) throw invalid("a source path is too long");
    await limits.maybeYield();
    limits.memory.spend(ENTRY_BYTES);
    selected.push(await (options.parents ? withParents : plain)(search, source));
  }
  return selected.flat();
}

async function plain(search: Search, source: string): Promise<Selected[]> {
  const { tree, excluded } = search;
  const path = relativeToRoot(source);
  if (!hasWildcards(source)) {
    const found = tree.find(unescaped(path), true);
    if (!found) throw notFound(`${JSON.stringify(`/${displayPath(path)}`)}: not found`);
    return [{ target: nameFor(found.node, unescaped(path)), ...found, parents: [] }];
  }
  // Docker only matches `**` recursively with `--parents`.
  const parts = splitRaw(path).map((part) => (part === "**" ? raw`*` : part));
  const selected: Selected[] = [];
  for (const found of await matches(search, parts)) {
    await search.maybeYield();
    const node = tree.find(found, true);
    if (!node) continue;
    const name = rawPath.basename(found);
    if (!node.node.stat.isDirectory() && (excluded.match(found).matched || excluded.match(name).matched)) continue;
    search.memory.spend(node.path.length);
    selected.push({ target: nameFor(node.node, found), ...node, parents: [] });
  }
  return selected;
}

const relativeToRoot = (source: string): Raw => rawOf(posix.resolve("/", source).slice(1));
const unescaped = (path: Raw) => path.replace(/\\([\s\S])/g, "$1") as Raw;
const nameFor = (node: Node, path: Raw): Raw => (node.stat.isDirectory() ? "" : rawPath.basename(path));

/** Returns the paths that match component by component. `**` matches any number of directories. */
async function matches({ tree, memory, maybeYield }: Search, parts: readonly Raw[], from: Raw = ""): Promise<Raw[]> {
  const found = new Set<Raw>();
  const walk = async (at: Raw, rest: readonly Raw[]): Promise<void> => {
    await maybeYield();
    const [part, ...after] = rest;
    if (part === undefined) {
      if (!found.has(at)) memory.spend(ENTRY_BYTES + at.length);
      if (at !== "") found.add(at);
      return;
    }
    if (!hasWildcards(part)) {
      // An escaped ".." has survived normalization. It is taken as a name, which no file has.
      if (unescaped(part) === "..") return;
      const next = rawPath.join(at, unescaped(part));
      if (tree.find(next, false)) await walk(next, after);
      return;
    }
    const dir = tree.find(at, true)?.node;
    if (!dir?.stat.isDirectory()) return;
    const deep = part === "**";
    if (deep && after.length > 0) await walk(at, after);
    const fits = partMatcher(part);
    for (const name of tree.names(dir)) {
      await maybeYield();
      const next = rawChild(at, name);
      if (!deep) {
        if (fits(name)) await walk(next, after);
      } else if (after.length === 0) await walk(next, after);
      else if (tree.child(dir, name)?.stat.isDirectory()) await walk(next, rest);
    }
  };
  await walk(from, parts);
  return [...found].sort();
}

/** Implements `--parents`: files keep their directories, starting at "/./" if the source contains it. */
async function withParents(search: Search, source: string): Promise<Selected[]> {
  const pivot = source.indexOf("/./");
  const top = pivot < 0 ? "" : relativeToRoot(source.slice(0, pivot));
  const rest = relativeToRoot(pivot < 0 ? source : source.slice(pivot + 3));
  if (top === "" && rest === "") return await withParents(search, "*");
  const tops: Raw[] = top === "" ? [""] : await matches(search, splitRaw(top));
  const selected: Selected[] = [];
  let hasMatch = false;
  for (const directory of tops) {
    const known = new Map<Raw, Parent>();
    for (const path of await matches(search, splitRaw(rest).filter(Boolean), directory)) {
      hasMatch = true;
      const file = await belowTop(search, directory, path, known);
      if (file) selected.push(file);
    }
  }
  if (!hasMatch && !hasWildcards(source)) throw notFound(`${JSON.stringify(posix.resolve("/", source))}: not found`);
  return selected;
}

/** A parent directory that `--parents` preserves. All files in it share one record, to save memory. */
interface Parent {
  readonly target: Raw;
  readonly node: Node;
  readonly inherited: PatternMatches;
}

/** With `--parents`, exclude patterns apply to the preserved paths. Returns undefined for an excluded file. */
async function belowTop(search: Search, top: Raw, path: Raw, known: Map<Raw, Parent>): Promise<Selected | undefined> {
  const { tree, excluded, memory, maybeYield } = search;
  await maybeYield();
  const found = tree.find(path, false);
  if (!found) return undefined;
  const target = top === "" ? path : sliceRaw(path, top.length + 1);
  const parents: Parent[] = [];
  for (const { index } of target.matchAll(/\//g)) {
    const directory = sliceRaw(target, 0, index);
    let parent = known.get(directory);
    if (!parent) {
      await maybeYield();
      const node = tree.find(rawPath.join(top, directory), true)?.node;
      if (!node) continue;
      parent = { target: directory, node, inherited: excluded.match(directory, parents.at(-1)?.inherited).inherited };
      memory.spend(ENTRY_BYTES + node.at.length + 8 * parent.inherited.length);
      known.set(directory, parent);
    }
    parents.push(parent);
  }
  const { matched, inherited } = excluded.match(target, parents.at(-1)?.inherited);
  if (matched && !(found.node.stat.isDirectory() && excluded.hasExceptions)) return undefined;
  memory.spend(found.path.length + 8 * (parents.length + inherited.length));
  return { target, ...found, parents, itself: true, inherited };
}

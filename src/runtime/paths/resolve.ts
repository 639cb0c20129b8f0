/**
 * The only resolver of untrusted paths. It takes one component at a time and reads symlinks itself, so the kernel never
 * follows one: an absolute link starts at the tree's root, and ".." stops there. Pure.
 */
import { invalid } from "../../base/errors.ts";
import { displayPath, joinRaw, type Raw, splitRaw } from "./byte-paths.ts";

/** The number of symlinks that one path may lead through, as in the kernel. */
const MAX_LINKS = 40;
/**
 * Limits the work of resolving one path. A step is the lookup of one name in one layer. The longest path that the
 * kernel accepts has 2,048 components.
 */
export const MAX_PATH_STEPS = 8192;

export interface PathSource<Entry> {
  readonly root: Entry;
  /**
   * Looks up a name. Returns undefined if it is missing or `parent` is not a directory. `isLinked` says that the name
   * comes from a symlink's target.
   */
  child(parent: Entry, name: Raw, isLinked: boolean): Entry | undefined;
  /** Returns undefined unless the entry is a symlink. */
  linkTarget(entry: Entry): Raw | undefined;
  /** The number of layers that a lookup in this directory searches, if it can be more than one. */
  layerCount?(parent: Entry): number;
  /** Throws if ".." may not follow this entry. */
  checkDirectory?(entry: Entry): void;
}

export interface ResolveOptions {
  /** Return a symlink in the last component instead of its target. */
  readonly keepLastLink?: boolean;
  /** Let ".." lead back out of a missing directory, as it will once that directory is created. */
  readonly allowMissing?: boolean;
  /** Treat a loop of symlinks as a missing file instead of an error. */
  readonly allowLoop?: boolean;
  /** Refuse absolute links and ".." above the root, instead of ending them at the root. */
  readonly beneath?: boolean;
  /** The path in messages. */
  readonly shown?: string;
  /** The steps that are left, for a caller that resolves many paths without yielding to the event loop. */
  readonly budget?: { steps: number };
}

/**
 * Resolves a path in a tree. The returned path is relative to the root and has no symlinks. Missing components are kept
 * as they were written.
 */
export function resolvePath<Entry>(
  source: PathSource<Entry>,
  path: Raw,
  options: ResolveOptions = {},
): { path: Raw; entry: Entry | undefined } {
  const { budget = { steps: MAX_PATH_STEPS } } = options;
  const label = options.shown ?? displayPath(path);
  const escaping = () => invalid(`cannot access path ${label}: path concatenation escapes the base directory`);
  const pending = reversedComponents(path);
  const names: Raw[] = [];
  const entries: (Entry | undefined)[] = [source.root];
  let links = 0;
  let pendingFromLinks = 0;
  let isBroken = false;
  for (let name = pending.pop(); name !== undefined; name = pending.pop()) {
    const parent = entries.at(-1);
    budget.steps -= (parent && source.layerCount?.(parent)) || 1;
    if (budget.steps < 0) throw invalid(`too many path components in ${label}`);
    const isLinked = pendingFromLinks > 0;
    if (isLinked) pendingFromLinks--;
    if (name === "..") {
      if (parent) source.checkDirectory?.(parent);
      if (names.pop() !== undefined) entries.pop();
      else if (options.beneath) throw escaping();
      continue;
    }
    const entry = parent && source.child(parent, name, isLinked);
    if (!entry && !options.allowMissing) isBroken = true;
    const target = !entry || (options.keepLastLink && pending.length === 0) ? undefined : source.linkTarget(entry);
    if (target === undefined) {
      names.push(name);
      entries.push(entry);
      continue;
    }
    if (++links > MAX_LINKS) {
      if (options.allowLoop) return { path: joinRaw([...names, name]), entry: undefined };
      throw invalid(`too many levels of symbolic links in ${label}`);
    }
    if (target.startsWith("/")) {
      if (options.beneath) throw escaping();
      names.length = 0;
      entries.length = 1;
    }
    const components = reversedComponents(target);
    pendingFromLinks += components.length;
    pending.push(...components);
  }
  return { path: joinRaw(names), entry: isBroken ? undefined : entries.at(-1) };
}

const reversedComponents = (path: Raw): Raw[] =>
  splitRaw(path)
    .filter((name) => name !== "" && name !== ".")
    .reverse();

/**
 * Resolves a path inside a mounted tree on descriptors, so a container process that swaps a directory for a symlink
 * (a TOCTOU race) cannot make us escape the root.
 */
import { errnoOf, invalid, notFound, SkeinError } from "../../base/errors.ts";
import { displayPath, type Raw, raw, rawOfBytes } from "./byte-paths.ts";
import { mkdirSync } from "./calls.ts";
import { HeldFile } from "./held-file.ts";
import { type PathSource, type ResolveOptions, resolvePath } from "./resolve.ts";

/** `path` is the file's absolute path inside the root, with symlinks resolved. */
export type FileInRoot = HeldFile & { readonly path: Raw };

interface OpenOptions extends Pick<ResolveOptions, "shown" | "beneath"> {
  /** Create missing directories, except those that only a symlink's target names. */
  readonly make?: boolean;
  /** Allow the last component to be any type of file. */
  readonly leaf?: boolean;
}

/** Opens `path` as if `root` were the root directory. `path` may be a Buffer, because file names need not be UTF-8. */
export function openInRoot(root: string, path: string | Buffer, options: OpenOptions = {}): FileInRoot {
  const label = options.shown ?? path.toString();
  using held = new DisposableStack();
  const checkDirectory = (file: HeldFile) => {
    if (!file.stat.isDirectory()) throw invalid(`not a directory: ${label}`);
  };
  const openChild = (parent: HeldFile, name: Raw, isLinked: boolean) => {
    checkDirectory(parent);
    const child = parent.child(name);
    if (child || !options.make || isLinked) return child;
    mkdirSync(parent.entry(name), 0o755);
    return parent.child(name);
  };
  const found = resolveOnDescriptors(root, path, options, held, openChild, checkDirectory);
  if (!found.entry) throw notFound(`Could not find the file ${label}`);
  if (!options.leaf) checkDirectory(found.entry);
  return Object.assign(HeldFile.trusted(found.entry.self), { path: raw`/${found.path}` });
}

/** Like `openInRoot`, but returns undefined if the path leads nowhere. */
export function findInRoot(root: string, path: string | Buffer, options: OpenOptions = {}): FileInRoot | undefined {
  try {
    return openInRoot(root, path, options);
  } catch (error) {
    if (error instanceof SkeinError || errnoOf(error) === "ENOENT") return undefined;
    throw error;
  }
}

/** Returns the absolute path inside the root to which a path leads, whether or not anything is there. */
export function canonicalInRoot(root: string, path: string | Buffer, options: Pick<OpenOptions, "shown"> = {}): Raw {
  using held = new DisposableStack();
  return raw`/${resolveOnDescriptors(root, path, options, held, (parent, name) => parent.child(name)).path}`;
}

function resolveOnDescriptors(
  root: string,
  path: string | Buffer,
  options: ResolveOptions,
  held: DisposableStack,
  openChild: PathSource<HeldFile>["child"],
  checkDirectory: (file: HeldFile) => void = () => {},
) {
  const wanted = rawOfBytes(Buffer.from(path));
  const source: PathSource<HeldFile> = {
    root: held.use(HeldFile.trusted(root)),
    child: (parent, name, isLinked) => held.use(openChild(parent, name, isLinked)),
    linkTarget: (file) => file.linkTarget(),
    checkDirectory,
  };
  try {
    return resolvePath(source, wanted, options);
  } catch (error) {
    throw errnoOf(error) === "ENAMETOOLONG"
      ? invalid(`file name too long: ${options.shown ?? displayPath(wanted)}`)
      : error;
  }
}

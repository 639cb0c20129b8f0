/** Parses the mount table in /proc/PID/mountinfo. */
import { posix } from "node:path";
import { isDeepStrictEqual } from "node:util";

export interface MountLine {
  /** The file system's device number, such as "8:1". */
  readonly device: string;
  /** The mounted path within that file system. It ends in "//deleted" if it has been unlinked. */
  readonly root: string;
  readonly at: string;
  readonly isReadOnly: boolean;
  /** The flags of this mount, such as "ro" and "nosuid". */
  readonly flags: readonly string[];
  /** The optional fields, such as "shared:1 master:2". */
  readonly fields: string;
}

export const unescaped = (word = ""): string =>
  word.replace(/\\([0-7]{3})/g, (_, octal: string) => String.fromCharCode(Number.parseInt(octal, 8)));

function parseMounts(table: string): MountLine[] {
  return table
    .split("\n")
    .filter(Boolean)
    .map((line) => {
      const words = line.split(" ");
      const [, , device = "", root, at, options = ""] = words;
      const fields = words.slice(6, words.indexOf("-")).join(" ");
      return {
        device,
        root: unescaped(root),
        at: unescaped(at),
        isReadOnly: /^ro\b/.test(options),
        flags: options.split(","),
        fields,
      };
    });
}

/** Returns the mount that contains a path. The path must not contain symlinks. */
export function mountHolding(path: string, table: string): MountLine | undefined {
  let best: MountLine | undefined;
  for (const mount of parseMounts(table)) {
    const holds = mount.at === "/" || `${path}/`.startsWith(`${mount.at}/`);
    // Of several mounts at one point, the last is on top.
    if (holds && mount.at.length >= (best?.at.length ?? 0)) best = mount;
  }
  return best;
}

/**
 * Translates a path to its device and its path within that file system, which are the same through every mount. The
 * path must not contain symlinks.
 */
function placeOf(path: string, table: string): { device: string; path: string } {
  const { device = "", root = "/", at = "/" } = mountHolding(path, table) ?? {};
  return { device, path: posix.join(root, posix.relative(at, path)) };
}

export const isWithin = (path: string, dir: string): boolean => dir === "/" || `${path}/`.startsWith(`${dir}/`);

/**
 * Whether deleting `dir` would delete `path`, because `path` is below `dir` or is a bind mount of a directory there.
 */
export function isStoredIn(path: string, dir: string, table: string): boolean {
  const inner = placeOf(path, table);
  const outer = placeOf(dir, table);
  return isWithin(path, dir) || (inner.device === outer.device && isWithin(inner.path, outer.path));
}

/**
 * Returns the path of the same file through the mount that shows the most of its file system. The path must not contain
 * symlinks.
 */
export function throughWidestMount(path: string, table: string): string {
  const place = placeOf(path, table);
  const own = mountHolding(path, table)?.root.length ?? 0;
  const wider = parseMounts(table)
    .filter(
      ({ device, root, isReadOnly }) =>
        device === place.device && !isReadOnly && root.length < own && isWithin(place.path, root),
    )
    .sort((a, b) => a.root.length - b.root.length)
    .map(({ at, root }) => posix.join(at, posix.relative(root, place.path)));
  // A candidate is skipped if another mount hides the file at that path.
  return wider.find((other) => isDeepStrictEqual(placeOf(other, table), place)) ?? path;
}

/**
 * Finds the mounts in the table `theirs` of an unlinked file that had this path. `ours` is the table of the namespace
 * that the path belongs to.
 */
export function mountsOfFormer(path: string, ours: string, theirs: string): MountLine[] {
  const holder = mountHolding(path, ours);
  if (!holder) return [];
  const former = `${posix.join(holder.root, posix.relative(holder.at, path))}//deleted`;
  return parseMounts(theirs).filter(({ device, root }) => device === holder.device && root === former);
}

/**
 * Finds the bind mount of `source` at `target` in the table `theirs`. If links led it to another place, it is recognized by
 * its source. `ours` is the table of the namespace that `source` belongs to, which must not contain symlinks.
 */
export function bindMountOf(source: string, target: string, ours: string, theirs: string): MountLine | undefined {
  const place = placeOf(source, ours);
  const mounts = parseMounts(theirs).filter(({ device, root }) => device === place.device && root === place.path);
  return mounts.findLast(({ at }) => at === target) ?? mounts[0];
}

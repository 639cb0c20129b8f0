/**
 * Reads a container's root file system without mounting it, by resolving paths through the overlayfs layer directories.
 * The topmost layer that has a path, or a whiteout for it, wins.
 */
import { settledPath, type Raw, raw, rawOf } from "./paths/byte-paths.ts";
import type { Stats } from "./paths/calls.ts";
import { HeldFile } from "./paths/held-file.ts";
import { type PathSource, type ResolveOptions, resolvePath } from "./paths/resolve.ts";
import { isOpaque, isWhiteout, type Node, Tree } from "./paths/tree.ts";

export interface SnapshotMount {
  readonly type: string;
  readonly source: string;
  readonly options: readonly string[];
}

/** Directories of the layers, topmost first. */
export function layersOf(mounts: readonly SnapshotMount[]): string[] {
  const mount = mounts[0];
  if (!mount) return [];
  if (mount.type !== "overlay") return [mount.source];
  const option = (name: string) => mount.options.find((o) => o.startsWith(`${name}=`))?.slice(name.length + 1);
  const upper = option("upperdir");
  return [...(upper ? [upper] : []), ...(option("lowerdir") ?? "").split(":").filter(Boolean)];
}

/** The size limit of a file that is read, against hostile images. Real files, such as /etc/passwd, are much smaller. */
const MAX_SIZE = 4 * 1024 * 1024;

/** The text of a regular file in the merged layers, or undefined. Symbolic links never lead out of the root. */
export function readInLayers(layers: readonly string[], path: string): string | undefined {
  using held = new DisposableStack();
  const { entry } = resolvePath(mergeLayers(layers, held), rawOf(path), { allowLoop: true });
  const file = entry?.upper ?? (entry?.lower && held.use(HeldFile.trusted(settledPath(entry.lower.at))));
  return file?.read(MAX_SIZE)?.toString();
}

/**
 * Resolves a path in the merged layers, following symbolic links. `path` is where they lead in the container, and
 * `stat` is undefined if nothing is there.
 */
export function resolveInLayers(
  layers: readonly string[],
  path: string,
  options: ResolveOptions = {},
): { path: Raw; stat: Stats | undefined } {
  using held = new DisposableStack();
  const { path: resolved, entry } = resolvePath(mergeLayers(layers, held), rawOf(path), {
    ...options,
    allowLoop: true,
  });
  return { path: raw`/${resolved}`, stat: (entry?.upper ?? entry?.lower)?.stat };
}

/** A running container can change the topmost layer, so its files are held by descriptors. */
interface MergedEntry {
  readonly upper: HeldFile | undefined;
  readonly lower: Node | undefined;
}

function mergeLayers([top, ...others]: readonly string[], held: DisposableStack): PathSource<MergedEntry> {
  const image = new Tree(others, true);
  return {
    root: { upper: top === undefined ? undefined : held.use(HeldFile.trusted(top)), lower: image.root },
    child(parent, name) {
      const upper = held.use(parent.upper?.child(name));
      if (isWhiteout(upper?.stat)) return undefined;
      const hidesImage = upper && (!upper.stat.isDirectory() || isOpaque(upper.entry(".")));
      const lower = hidesImage ? undefined : parent.lower && image.child(parent.lower, name);
      return (upper ?? lower) && { upper, lower };
    },
    linkTarget: ({ upper, lower }) => (upper ? upper.linkTarget() : lower && image.linkTarget(lower)),
    layerCount: ({ lower }) => 1 + (lower?.layers.length ?? 0),
  };
}

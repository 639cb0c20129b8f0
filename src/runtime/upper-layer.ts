/** Walks a writable layer on descriptors, because its container may be running, and compares it with the image. */
import { createYielder } from "../base/yield.ts";
import { type Raw, raw } from "./paths/byte-paths.ts";
import { type Dirent, type EntryPath, listRawEntries, lstatIfAny, type Stats } from "./paths/calls.ts";
import { HeldFile } from "./paths/held-file.ts";
import { isOpaque, isWhiteout, type Node, Tree } from "./paths/tree.ts";
import { InputBudget } from "../base/budget.ts";

/**
 * Visitors keep paths in memory, and a container can cheaply create empty files with paths of half a megabyte. So the
 * bytes by which paths exceed the usual length are limited in total.
 */
const USUAL_PATH_BYTES = 512;
const MAX_EXCESS_BYTES = 64 << 20;

/** Paths are relative to the layer's root. */
interface UpperLayerVisitor {
  /** `original` looks up the image's file at that path. */
  written(path: Raw, entry: Dirent, original: () => Stats | undefined, locate: () => EntryPath): void;
  /** Called for a file of the image that a whiteout or an opaque directory hides. */
  deleted(path: Raw): void;
}

export async function walkUpperLayer(
  upper: string,
  lower: readonly string[],
  visitor: UpperLayerVisitor,
  maybeYield = createYielder(),
): Promise<void> {
  const image = new Tree(lower, true);
  const budget = new InputBudget(MAX_EXCESS_BYTES, "the container has too many files with very long paths");
  const walk = async (directory: HeldFile, prefix: Raw, below: Node | undefined, isHidden: boolean): Promise<void> => {
    const hidesImage = isHidden || (prefix !== "" && below !== undefined && isOpaque(directory.entry(".")));
    const original = (name: Raw) => below && image.child(below, name);
    const gone = new Set(hidesImage && below ? image.candidates(below) : []);
    for (const entry of await listRawEntries(directory.self)) {
      await maybeYield();
      const { name } = entry;
      budget.spend(Math.max(0, prefix.length + name.length - USUAL_PATH_BYTES));
      if (entry.isCharacterDevice() && isWhiteout(lstatIfAny(directory.entry(name)))) {
        gone.add(name);
        continue;
      }
      gone.delete(name);
      visitor.written(
        raw`${prefix}${name}`,
        entry,
        () => original(name)?.stat,
        () => directory.entry(name),
      );
      using child = entry.isDirectory() ? await directory.subdirectory(name) : undefined;
      if (child) await walk(child, raw`${prefix}${name}/`, original(name), hidesImage);
    }
    for (const name of gone) {
      await maybeYield();
      if (original(name)) visitor.deleted(raw`${prefix}${name}`);
    }
  };
  using root = HeldFile.trusted(upper);
  await walk(root, "", image.root, false);
}

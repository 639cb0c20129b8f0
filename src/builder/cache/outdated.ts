/**
 * Invalidates the cached steps for which an earlier version of the builder produced a different result. Only these
 * steps are rebuilt; the rest of a cache stays valid.
 */
import type { Layers } from "../../runtime/types.ts";
import { SETGID } from "../files/layer-writer.ts";
import { hasWildcards } from "../files/patterns.ts";
import { type Raw, rawOf, rawPath } from "../../runtime/paths/byte-paths.ts";
import { Tree } from "../../runtime/paths/tree.ts";
import type { CopyWork, Work } from "../plan/types.ts";
import type { StepRecord } from "./records.ts";

/**
 * Returns an extra cache key field for a COPY or ADD whose semantics have changed: an ADD of several sources, a
 * symbolic `--chmod`, or a pattern with `?` or `[`. Other steps get no field, so their keys stay the same.
 */
export function revisionOf({ add, sources, documents, chmod, exclude }: CopyWork): { revision?: number } {
  const isOrdered = add && (sources.length + documents.length > 1 || sources.some(hasWildcards));
  const matchesCharacters = [...sources, ...exclude].some((pattern) => /[?[]/.test(pattern));
  return isOrdered || matchesCharacters || /\D/.test(chmod) ? { revision: 1 } : {};
}

const verified = new WeakSet<object>();

/**
 * Whether a cached step created its destination in a setgid directory without inheriting that bit, as earlier versions
 * did. The cache key does not reveal this, so the layer is inspected.
 */
export async function lacksSetgid(
  layers: Pick<Layers, "directories">,
  record: Pick<StepRecord, "chain" | "layer">,
  work: Work,
): Promise<boolean> {
  if (work.kind === "run" || !record.layer || verified.has(record)) return false;
  const directories = await layers.directories(record.chain);
  const after = new Tree(directories, true);
  const before = new Tree(directories.slice(1), true);
  const modeOf = (path: Raw) => {
    const stat = after.find(path, false)?.node.stat;
    return stat?.isDirectory() ? stat.mode : undefined;
  };
  const { path: destination } = after.resolve(rawOf(work.kind === "copy" ? work.dest : work.path));
  for (let path = destination; path !== "" && path !== "." && !before.find(path, false); path = rawPath.dirname(path)) {
    const own = modeOf(path) ?? SETGID;
    const parent = modeOf(rawPath.dirname(path)) ?? 0;
    if (parent & SETGID && !(own & SETGID)) return true;
  }
  verified.add(record);
  return false;
}

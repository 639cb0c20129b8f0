/** Mounts of a container's layers for this daemon's own reading. */
import { closeSync, openSync } from "node:fs";
import { invalid } from "../base/errors.ts";
import { mountWith } from "../kernel/mounts/mount.ts";
import type { SnapshotMount } from "./rootfs.ts";

/** The kernel takes one page of options, less than the paths of fifty layers need. */
const MAX_OPTIONS = 4000;

const LOWER = "lowerdir=";

/** Of some two hundred directories at most, the first on top, whatever their names. */
export function mountOverlay(lower: readonly string[], options: readonly string[], target: string): void {
  const words = (paths: readonly string[]) => [...options, `${LOWER}${paths.join(":")}`];
  const isPlain = Buffer.byteLength(words(lower).join()) < MAX_OPTIONS && !lower.some((path) => /[:,\\]/.test(path));
  using open = new DisposableStack();
  const paths = isPlain ? lower : lower.map((path) => `/proc/self/fd/${open.adopt(openSync(path, "r"), closeSync)}`);
  // The kernel would cut them off, and might mount what is left.
  if (Buffer.byteLength(words(paths).join()) >= MAX_OPTIONS)
    throw invalid(`max depth exceeded: ${lower.length} layers`);
  mountWith("overlay", "overlay", target, words(paths));
}

/** As containerd says. */
export function mountSnapshot({ type, source, options }: SnapshotMount, target: string): void {
  const lower = options.find((option) => option.startsWith(LOWER));
  if (lower === undefined) mountWith(type, source, target, options);
  else
    mountOverlay(
      lower.slice(LOWER.length).split(":"),
      options.filter((option) => option !== lower),
      target,
    );
}

/**
 * What a container's layers hold, its own first, read-only; also of one that runs. Nothing that is mounted in the
 * container is seen. One layer alone is no overlay.
 */
export function mountReadOnly(layers: readonly string[], target: string): void {
  const [only = ""] = layers;
  if (layers.length === 1) mountWith("", only, target, ["bind"]);
  else mountOverlay(layers, ["ro"], target);
}

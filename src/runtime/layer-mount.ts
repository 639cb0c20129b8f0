/** Mounts a container's layers so that the daemon can read them. */
import { closeSync, openSync } from "node:fs";
import { invalid } from "../base/errors.ts";
import { mountWith } from "../kernel/mounts/mount.ts";
import { isInUserNamespace } from "../kernel/process/user-namespace.ts";
import { explainLayerError } from "./layer-storage.ts";
import type { SnapshotMount } from "./rootfs.ts";

/** Mount options are limited to one page, which the paths of fifty layers exceed. */
const MAX_OPTIONS = 4000;

const LOWER = "lowerdir=";

/** Mounts up to about 200 directories, topmost first. Long or unusual paths are passed as /proc/self/fd links. */
export function mountOverlay(lower: readonly string[], options: readonly string[], target: string): void {
  // In a user namespace, containerd mounts layers with `userxattr`. Without that option, the contents of deleted
  // directories would reappear.
  const all = isInUserNamespace ? new Set([...options, "userxattr"]) : options;
  const optionsFor = (paths: readonly string[]) => [...all, `${LOWER}${paths.join(":")}`];
  const isPlain =
    Buffer.byteLength(optionsFor(lower).join()) < MAX_OPTIONS && !lower.some((path) => /[:,\\]/.test(path));
  using open = new DisposableStack();
  const paths = isPlain ? lower : lower.map((path) => `/proc/self/fd/${open.adopt(openSync(path, "r"), closeSync)}`);
  // The kernel would truncate the options and might mount only some layers.
  if (Buffer.byteLength(optionsFor(paths).join()) >= MAX_OPTIONS)
    throw invalid(`max depth exceeded: ${lower.length} layers`);
  try {
    mountWith("overlay", "overlay", target, optionsFor(paths));
  } catch (error) {
    throw explainLayerError(error, options);
  }
}

/** Performs a mount that containerd's snapshotter returned. */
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
 * Mounts a container's layers read-only, even while it runs, without its volumes and other mounts. A single layer is
 * bind-mounted.
 */
export function mountReadOnly(layers: readonly string[], target: string): void {
  const [only = ""] = layers;
  if (layers.length === 1) mountWith("", only, target, ["bind"]);
  else mountOverlay(layers, ["ro"], target);
}

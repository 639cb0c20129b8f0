/**
 * The files of Docker's init layer that programs look for: `/.dockerenv`, by which they detect a container, and `/etc/mtab`.
 * They are written to the container's own layer, and left out of its commits and its size.
 */
import { errnoOf } from "../base/errors.ts";
import { chmodSync, chownSync, lstatIfAny, mkdirSync, symlinkSync, unlinkSync, writeExclusive } from "./paths/calls.ts";
import { settledPath, raw, rawOf } from "./paths/byte-paths.ts";
import { HeldFile } from "./paths/held-file.ts";
import { Tree } from "./paths/tree.ts";
import { findInRoot } from "./paths/open-in-root.ts";

const MTAB_TARGET = "/proc/mounts";
export const initFilePaths = ["/.dockerenv", "/etc/mtab"];

/**
 * Writes the init files into the first of `layers`, the writable one, which must not be mounted. It skips a file that
 * the image already has, or that the container has removed.
 */
export function writeInitFiles([upper, ...lower]: readonly string[]): void {
  if (upper === undefined) return;
  using root = HeldFile.trusted(upper);
  const image = new Tree(lower, true);
  hideLinkedMountPoints(root, image);
  try {
    write(root, image);
  } catch (error) {
    // The files are optional, so a full disk must not prevent the container from starting.
    if (errnoOf(error) !== "ENOSPC" && errnoOf(error) !== "EDQUOT") throw error;
  }
}

/**
 * Covers an image's symlink at /dev, /proc or /sys with a directory, as Docker's init layer does. An OCI runtime would
 * follow such a link onto the host when it mounts there.
 */
function hideLinkedMountPoints(root: HeldFile, image: Tree): void {
  for (const name of ["dev", "proc", "sys"].map(rawOf)) {
    const isLink = image.child(image.root, name)?.stat.isSymbolicLink();
    if (isLink && !lstatIfAny(root.entry(name))) mkdirSync(root.entry(name), 0o755);
  }
}

function write(root: HeldFile, image: Tree): void {
  const marker = root.entry(raw`.dockerenv`);
  if (!lstatIfAny(marker) && !image.child(image.root, raw`.dockerenv`)) writeExclusive(marker, "", 0o755);
  const [imageEtc, imageMtab] = image.trail(raw`etc/mtab`);
  const isNew = !lstatIfAny(root.entry(raw`etc`));
  if (imageMtab || (isNew && imageEtc && !imageEtc.stat.isDirectory())) return;
  if (isNew) mkdirSync(root.entry(raw`etc`));
  using etc = root.child(raw`etc`);
  if (!etc?.stat.isDirectory() || lstatIfAny(etc.entry(raw`mtab`))) return;
  if (isNew) {
    const { uid = 0, gid = 0, mode = 0o755 } = imageEtc?.stat ?? {};
    chownSync(etc.self, uid, gid);
    chmodSync(etc.self, mode & 0o7777);
  }
  symlinkSync(MTAB_TARGET, etc.entry(raw`mtab`));
}

/** Writes the files for a build step. The returned function removes those that the step has left unchanged. */
export function lendInitFiles(layers: readonly [string, ...string[]]): () => void {
  const [upper, ...lower] = layers;
  writeInitFiles(layers);
  return () => {
    for (const path of initFilesIn(upper).keys().map(rawOf)) {
      const file = new Tree([upper], false).find(path, false);
      if (file && !new Tree(lower, true).find(path, false)) unlinkSync(settledPath(file.node.at));
    }
  };
}

/** Returns the paths and sizes of the init files that are unchanged in a writable layer. */
export function initFilesIn(upper: string): Map<string, number> {
  using root = findInRoot(upper, "/");
  // The container was just removed.
  if (!root) return new Map();
  using etc = root.child(raw`etc`);
  using mtab = etc?.child(raw`mtab`);
  const marker = lstatIfAny(root.entry(raw`.dockerenv`));
  const found = new Map(marker?.isFile() && marker.size === 0 ? [[".dockerenv", 0]] : []);
  return mtab?.linkTarget() === MTAB_TARGET ? found.set("etc/mtab", MTAB_TARGET.length) : found;
}

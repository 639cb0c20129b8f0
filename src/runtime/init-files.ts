/**
 * The files of Docker's init layer that programs look for: `/.dockerenv`, by which they detect a container, and `/etc/mtab`.
 * They are written to the container's own layer, and left out of its commits and its size.
 */
import { chmodSync, chownSync, mkdirSync, readlinkSync, symlinkSync, unlinkSync, writeFileSync } from "node:fs";
import { errnoOf } from "../base/errors.ts";
import { lookup, statOf } from "./rootfs.ts";

const MTAB_TARGET = "/proc/mounts";
export const initFilePaths = ["/.dockerenv", "/etc/mtab"];

/** `layers` starts with the writable one, which must not be mounted. What the image has, or the container removed, stays so. */
export function writeInitFiles([upper, ...lower]: readonly string[]): void {
  try {
    if (upper !== undefined) write(upper, lower);
  } catch (error) {
    // A container that can start on a full disk must not fail for these.
    if (errnoOf(error) !== "ENOSPC" && errnoOf(error) !== "EDQUOT") throw error;
  }
}

function write(upper: string, lower: readonly string[]): void {
  const isAbsent = (...parts: string[]) => !statOf([upper, ...parts].join("/")) && !lookup(lower, parts);
  if (isAbsent(".dockerenv")) writeFileSync(`${upper}/.dockerenv`, "", { mode: 0o755, flag: "wx" });
  const [own, below] = [statOf(`${upper}/etc`), lookup(lower, ["etc"])];
  const etc = own ?? (below === undefined ? undefined : statOf(below));
  // A link could lead out of the layer.
  if ((etc && !etc.isDirectory()) || !isAbsent("etc", "mtab")) return;
  if (!own) {
    mkdirSync(`${upper}/etc`);
    chownSync(`${upper}/etc`, etc?.uid ?? 0, etc?.gid ?? 0);
    chmodSync(`${upper}/etc`, (etc?.mode ?? 0o755) & 0o7777);
  }
  symlinkSync(MTAB_TARGET, `${upper}/etc/mtab`);
}

/** Writes the files for a build step. The returned function removes those that the step has left unchanged. */
export function lendInitFiles(layers: readonly [string, ...string[]]): () => void {
  const [upper, ...lower] = layers;
  writeInitFiles(layers);
  return () => {
    for (const path of initFilesIn(upper).keys()) if (!lookup(lower, path.split("/"))) unlinkSync(`${upper}/${path}`);
  };
}

/** Those that a writable layer has unchanged, with their sizes. */
export function initFilesIn(upper: string): Map<string, number> {
  const [marker, etc] = [statOf(`${upper}/.dockerenv`), statOf(`${upper}/etc`)];
  const found = new Map(marker?.isFile() && marker.size === 0 ? [[".dockerenv", 0]] : []);
  const isLink = etc?.isDirectory() && statOf(`${upper}/etc/mtab`)?.isSymbolicLink();
  return isLink && readlinkSync(`${upper}/etc/mtab`) === MTAB_TARGET
    ? found.set("etc/mtab", MTAB_TARGET.length)
    : found;
}

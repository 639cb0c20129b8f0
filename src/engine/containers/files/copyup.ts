/** Copy-up: populates a new volume with the image's files at the mount point, including owners and modes. */
import { lstatSync, readlinkSync } from "node:fs";
import { join, posix } from "node:path";
import { errnoOf, invalid } from "../../../base/errors.ts";
import type { EngineContext } from "../../context.ts";
import { borrowVolumes } from "./volume-mounts.ts";
import type { Container } from "../../store/container.ts";
import type { MountPoint } from "../../store/container-record.ts";

const MAX_LINKS = 40;

/**
 * Returns the host path of a path inside a root file system. Symlinks resolve as they would in the container: an
 * absolute link starts at the root, and ".." stops there. Components that do not exist are left unchanged.
 */
export function resolveInRoot(root: string, path: string, options: { followLast?: boolean } = {}): string {
  let rest = path.split("/").filter(Boolean);
  let at: string[] = [];
  let links = 0;
  while (rest.length > 0) {
    const [part = "", ...after] = rest;
    rest = after;
    if (part === ".") continue;
    if (part === "..") {
      at = at.slice(0, -1);
      continue;
    }
    const here = join(root, ...at, part);
    if (rest.length === 0 && options.followLast === false) return here;
    let target: string | undefined;
    try {
      if (lstatSync(here).isSymbolicLink()) target = readlinkSync(here);
    } catch (error) {
      if (errnoOf(error) === "ENAMETOOLONG") throw invalid(`file name too long: ${path}`);
      if (!["ENOENT", "ENOTDIR"].includes(errnoOf(error) ?? "")) throw error;
    }
    if (target === undefined) {
      at.push(part);
      continue;
    }
    if (++links > MAX_LINKS) throw invalid(`too many levels of symbolic links in ${path}`);
    if (posix.isAbsolute(target)) at = [];
    rest = [...target.split("/").filter(Boolean), ...rest];
  }
  return join(root, ...at);
}

/** Whether the container has a plugin's volume that it has not populated yet. */
export const awaitsCopyUp = ({ record }: Container): boolean => record.mounts.some((one) => one.copyUp && one.driver);

export async function copyUp(
  ctx: EngineContext,
  container: Container,
  isDue = (mount: MountPoint) => mount.copyUp,
): Promise<void> {
  const { record } = container;
  const fresh = record.mounts.filter(isDue);
  if (fresh.length === 0) return;
  // Mount read-only: unmounting a writable overlay waits until the whole disk is flushed.
  await ctx.runtime.withLayers(record.id, async (root) => {
    const sources = fresh.flatMap(({ name, target, subpath }) => {
      const path = resolveInRoot(root, target);
      return lstatSync(path, { throwIfNoEntry: false })?.isDirectory() ? [{ name, path, subpath }] : [];
    });
    // Mount only the volumes that need a copy, so that an unreachable network file system does not block the others.
    await using _ = await borrowVolumes(ctx, container, new Set(sources.map(({ name }) => name)));
    for (const { name, path, subpath } of sources) await ctx.volumes.fill(name, path, subpath);
  });
  for (const mount of fresh) mount.copyUp = false;
}

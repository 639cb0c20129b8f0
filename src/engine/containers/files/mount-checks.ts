/** Checks whether a container's mounts would work on this host, without creating any volume or bind source. */
import { existsSync, mkdirSync, realpathSync, rmdirSync } from "node:fs";
import { join } from "node:path";
import { invalid } from "../../../base/errors.ts";
import { hexId } from "../../../base/id.ts";
import { unmountInSubprocess } from "../../../kernel/mounts/mount-process.ts";
import { awaitNetworkFs } from "../../../kernel/mounts/network-fs.ts";
import type { EngineContext } from "../../context.ts";
import { fileSystemOf } from "../../files/file-system.ts";
import type { MountPoint } from "../../store/container-record.ts";
import { verifyName, verifyOptions } from "../../store/volume-options.ts";
import { refuseSealed, refuseUnreadable } from "../../store/volume-record.ts";
import type { VolumeRequest } from "../../store/volumes.ts";
import { bindSource, isUnusedDockerRoot, movedSource } from "./docker-root.ts";
import { provideSource } from "./mounts.ts";
import { mountVolume } from "./volume-mounts.ts";
import { openPart, placesIn } from "./volume-subpath.ts";

export function checkBindSource({ paths }: EngineContext, source: string): void {
  if (!isUnusedDockerRoot(paths, source)) provideSource(bindSource(paths, source), false);
}

export async function checkVolume(
  ctx: EngineContext,
  request: VolumeRequest,
  mounts: readonly MountPoint[],
): Promise<void> {
  if (ctx.plugins.volumes.mayHave(request) && (await ctx.plugins.volumes.check(request))) return;
  const { name } = request;
  const known = ctx.volumes.find(name);
  const options = known?.options ?? request.options ?? {};
  if (known) refuseSealed(refuseUnreadable(known, "mount"), "mount");
  else {
    if (name !== "") verifyName(name);
    verifyOptions(name, options);
  }
  if (options.type) return await checkFileSystem(ctx, name, options);
  for (const { subpath } of mounts.filter((mount) => mount.name === name && mount.subpath !== "")) {
    if (!known) throw invalid(`cannot access path ${name}/${subpath}: no such volume`);
    using _ = openPart(known.path, subpath, `${name}/${subpath}`, true);
  }
}

/**
 * Checks a volume with mount options. A network share or tmpfs is mounted briefly as a test. A device is only checked
 * for existence, because the node that currently runs the task may have the same disk mounted.
 */
async function checkFileSystem(ctx: EngineContext, name: string, options: Record<string, string>): Promise<void> {
  const { device = "" } = options;
  if (/^\/(?!\/)/.test(device) && options.type !== "tmpfs") {
    await awaitNetworkFs([device]);
    if (existsSync(movedSource(ctx.paths, device) ?? device)) return;
    throw invalid(`the device of volume ${name} does not exist: ${device}`);
  }
  // After a crash, the next daemon unmounts what is in this directory.
  const path = join(placesIn(ctx.paths.run), hexId().slice(0, 16));
  mkdirSync(path, { recursive: true, mode: 0o700 });
  try {
    await mountVolume(ctx, { path: realpathSync(path), options });
  } finally {
    await unmountInSubprocess(fileSystemOf(options), realpathSync(path));
    rmdirSync(path);
  }
}

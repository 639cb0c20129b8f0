/**
 * Volumes that are mounts themselves (`volume create --opt type=… --opt device=… --opt o=…`): mounted when the first
 * container that has one starts, unmounted when the last one ends. The kernel's own list says what is mounted, so that a
 * daemon that was killed finds it again.
 */
import { existsSync } from "node:fs";
import { messageOf, notFound, SkeinError } from "../../base/errors.ts";
import { untilServed } from "../../kernel/mounts/network-fs.ts";
import { isMounted } from "../../kernel/mounts/mount.ts";
import { mountInSubprocess, unmountInSubprocess } from "../../kernel/mounts/mount-process.ts";
import type { Container } from "../containers/container.ts";
import type { MountPoint } from "../containers/record.ts";
import type { EngineContext } from "../context.ts";
import { fileSystemOf, withAddress, withoutPasswords } from "./file-system.ts";
import { refuseUnreadable, type Volume } from "./stored.ts";

/** Records name their volumes. Where those are is found out by each daemon: the data root may have been moved. */
export function placeVolumes(ctx: EngineContext): void {
  for (const { record } of ctx.registry.all()) {
    for (const mount of record.mounts) {
      if (mount.type === "volume") mount.source = ctx.volumes.find(mount.name)?.path ?? mount.source;
    }
  }
}

const mountable = (ctx: EngineContext, container: Container): Volume[] =>
  container.record.mounts.flatMap((mount) => {
    const volume = mount.type === "volume" ? ctx.volumes.find(mount.name) : undefined;
    return volume?.options.type ? [volume] : [];
  });

/**
 * Finds the container's volumes and mounts those that need it; resolves when all that it mounts answers. Throws Docker's words,
 * with nothing of it left mounted.
 */
export async function mountVolumes(ctx: EngineContext, container: Container): Promise<void> {
  container.holdsVolumes = true;
  try {
    await mountThose(ctx, container, () => true);
    await mountsRespond(ctx, container.record.mounts);
  } catch (error) {
    await unmountVolumes(ctx, container);
    throw error;
  }
}

/** The same for a copy of files, until that is over, and only for some of the volumes if so wanted. */
export async function borrowVolumes(
  ctx: EngineContext,
  container: Container,
  names?: ReadonlySet<string>,
): Promise<AsyncDisposable> {
  const giveBack = () => {
    container.copies--;
    return unmountUnused(ctx, container);
  };
  const wanted = (name: string) => names?.has(name) !== false;
  container.copies++;
  try {
    await mountThose(ctx, container, wanted);
    await mountsRespond(
      ctx,
      container.record.mounts.filter(({ name }) => wanted(name)),
    );
  } catch (error) {
    await giveBack();
    throw error;
  }
  return { [Symbol.asyncDispose]: giveBack };
}

/** Before the daemon's own thread touches what is in them. */
export function mountsRespond(ctx: EngineContext, mounts: readonly MountPoint[]): Promise<void> {
  const isElsewhere = ({ type, name }: MountPoint) =>
    type === "bind" || (type === "volume" && ctx.volumes.find(name)?.options.type);
  return untilServed(mounts.filter(isElsewhere).map(({ source }) => source));
}

async function mountThose(ctx: EngineContext, container: Container, wanted: (name: string) => boolean): Promise<void> {
  for (const mount of container.record.mounts) {
    if (mount.type !== "volume" || !wanted(mount.name)) continue;
    const { path, options } = refuseUnreadable(ctx.volumes.get(mount.name), "mount");
    mount.source = path;
    // The OCI runtime would make an empty directory in its place. A file server that is mounted there may not answer.
    if (!options.type && !existsSync(path)) throw notFound(`get ${mount.name}: its files are not at ${path}`);
  }
  for (const volume of mountable(ctx, container)) {
    if (wanted(volume.name)) await ctx.volumes.mounts.run(volume.name, () => mount(volume));
  }
}

async function mount({ path, options }: Volume): Promise<void> {
  if (isMounted(path)) return;
  try {
    const { device, o = "" } = options;
    await mountInSubprocess(await withAddress(fileSystemOf(options)), path).catch((error) => {
      throw new Error(
        `failed to mount local volume: mount ${device}:${path}, data: ${withoutPasswords(o)}: ${messageOf(error)}`,
      );
    });
  } catch (error) {
    throw new SkeinError("internal", `error while mounting volume '${path}': ${messageOf(error)}`);
  }
}

/** Tells that the volumes of a container are in its reach now, or no longer. */
export function emitVolumeEvents(ctx: EngineContext, { record }: Container, action: "mount" | "unmount"): void {
  for (const { type, name, target, propagation, rw } of record.mounts) {
    if (type !== "volume") continue;
    const where = { destination: target, propagation, "read/write": String(rw) };
    const attributes = { container: record.id, driver: "local", ...(action === "mount" && where) };
    ctx.events.emit({ type: "volume", action, id: name, attributes });
  }
}

/**
 * Unmounts what no running container has, nor one that is being started or copied from. Call it when this one does not run. Never
 * rejects: what stays mounted is tried again by the next who leaves it, and by `volume rm`.
 */
export function unmountVolumes(ctx: EngineContext, container: Container): Promise<void> {
  container.holdsVolumes = false;
  return unmountUnused(ctx, container);
}

async function unmountUnused(ctx: EngineContext, container: Container): Promise<void> {
  const has = (other: Container) => other.copies > 0 || other.up || other.holdsVolumes;
  const unmount = async (volume: Volume) => {
    if (ctx.registry.all().some((other) => has(other) && mountable(ctx, other).includes(volume))) return;
    await unmountInSubprocess(fileSystemOf(volume.options), volume.path).catch((error) =>
      ctx.log.warn("a volume that nobody uses stays mounted", { volume: volume.name, error: messageOf(error) }),
    );
  };
  await Promise.all(mountable(ctx, container).map((one) => ctx.volumes.mounts.run(one.name, () => unmount(one))));
}

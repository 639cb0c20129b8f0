/**
 * Gives access to a container's files as its processes see them.
 *
 * For a stopped container, its layers are mounted temporarily together with its volumes, bind mounts and image mounts.
 * `docker cp` of a database directory thus finds the database, and a file copied there is not hidden by the volume at
 * the next start.
 *
 * Each reader gets a private mount and blocks no other operation, however slow it is. A writer blocks the container's
 * start, because two writable mounts of the same layers would lose writes.
 */
import { posix } from "node:path";
import { errnoOf, notFound, SkeinError } from "../../../base/errors.ts";
import { hasNetworkFsIn, maySeeNetworkFs } from "../../../kernel/mounts/network-fs.ts";
import { bindMount, makeReadOnly, unmount } from "../../../kernel/mounts/mount.ts";
import type { EngineContext } from "../../context.ts";
import { type InRoot, jobsIn } from "../../files/file-copy-process.ts";
import { borrowVolumes, mountsRespond } from "./volume-mounts.ts";
import { openParts } from "./volume-subpath.ts";
import type { Container } from "../../store/container.ts";
import { awaitsCopyUp, copyUp } from "./copyup.ts";
import { etcFiles } from "../network/etc-files.ts";
import { queryProcess, runtimeCall } from "../lifecycle/exit-race.ts";
import type { MountPoint } from "../../store/container-record.ts";
import { canonicalInRoot, findInRoot, openInRoot } from "../../../runtime/paths/open-in-root.ts";
import { lstatIfAny, mkdirSync, writeExclusive } from "../../../runtime/paths/calls.ts";
import { rawOf } from "../../../runtime/paths/byte-paths.ts";
import { realPath } from "../../../base/storage/file.ts";

type Use<T> = (inRoot: InRoot) => Promise<T>;

/** Runs `use` with read access to the container's root. `requested` is the path that it will read. */
export function readFiles<T>(ctx: EngineContext, container: Container, requested: string, use: Use<T>): Promise<T> {
  return withFiles(ctx, container, requested, use, async () => {
    const view = () => opened((use) => withMountedRootfs(ctx, container, requested, use, "read"), use);
    try {
      return await view();
    } catch (error) {
      if (errnoOf(error) !== "EROFS") throw error;
      // The container has never run, so a mount point still has to be created.
      await withMountedRootfs(ctx, container, requested, async () => {}, "write");
      return await view();
    }
  });
}

/** Like `readFiles`, with write access. */
export function writeFiles<T>(ctx: EngineContext, container: Container, requested: string, use: Use<T>): Promise<T> {
  const noted: Use<T> = (inRoot) => {
    const write = use(inRoot);
    container.writes.add(write);
    return write.finally(() => container.writes.delete(write));
  };
  return withFiles(ctx, container, requested, noted, async () => {
    const value = await withMountedRootfs(ctx, container, requested, use, "write");
    return { done: Promise.resolve(value) };
  });
}

/**
 * Runs `use` in a running container's root, or calls `atRest` if the container is stopped. `atRest` runs under the
 * container's lock, but the `done` promise that it returns is awaited after the lock is released.
 */
async function withFiles<T>(
  ctx: EngineContext,
  container: Container,
  requested: string,
  use: Use<T>,
  atRest: () => Promise<{ done: Promise<T> }>,
): Promise<T> {
  const { id, record } = container;
  const path = posix.resolve("/", requested).replace(/\/$/, "");
  for (;;) {
    // An exited process counts as running until its exit has been handled.
    const live = await queryProcess(ctx, container, async () => {
      const pid = container.run?.process.pid;
      const running = pid !== undefined;
      const open = (use: Use<T>) =>
        ctx.runtime.withRootfs(id, (root) => use(jobsIn(root, !running || maySeeNetworkFs(pid))), { running });
      return container.up && (await runtimeCall(opened(open, use)));
    });
    if (live) return await live.done;
    // This can block, so do it before taking the lock.
    await mountsRespond(
      ctx,
      record.mounts.filter(({ target }) => overlap(path, target)),
    );
    const rested = await ctx.locks.run(id, async () => {
      if (ctx.registry.byId(id) !== container) throw notFound(`No such container: ${id}`);
      // If it has started meanwhile, retry: a running container is not locked during a copy.
      return container.up ? undefined : await atRest();
    });
    if (rested) return await rested.done;
  }
}

/** Resolves as soon as the root file system is open, before `use` finishes. */
async function opened<T>(open: (use: Use<T>) => Promise<T>, use: Use<T>): Promise<{ done: Promise<T> }> {
  const isOpen = Promise.withResolvers<void>();
  const done = open((inRoot) => {
    isOpen.resolve();
    return use(inRoot);
  });
  await Promise.race([isOpen.promise, done]);
  return { done };
}

async function withMountedRootfs<T>(
  ctx: EngineContext,
  container: Container,
  requested: string,
  use: Use<T>,
  to: "read" | "write",
): Promise<T> {
  const open = to === "read" ? ctx.runtime.withLayers : ctx.runtime.withRootfs;
  const mounts = container.record.mounts.filter(({ type }) => type !== "tmpfs");
  return (await open.call(ctx.runtime, container.id, async (root) => {
    await using borrowed = new AsyncDisposableStack();
    using places = new DisposableStack();
    const path = canonicalInRoot(root, requested);
    const isNeeded = (target: string) => overlap(path, canonicalInRoot(root, target));
    const { started, config } = container.record;
    if (!started && isNeeded(config.WorkingDir)) makeDirectory(root, config.WorkingDir);
    for (const [target, source] of to === "read" && started ? etcMounts(ctx, container) : []) {
      using file = findInRoot(root, target, { leaf: true });
      if (file?.stat.isFile() && isNeeded(target)) mountInRoot(root, { target, rw: false }, source, places);
    }
    // Mount volumes only if the path needs one, so that an unresponsive network file system does not block other
    // copies.
    if (mounts.some(({ target }) => isNeeded(target))) {
      borrowed.use(await borrowVolumes(ctx, container));
      if (awaitsCopyUp(container)) await copyUp(ctx, container);
      using parts = openParts(ctx.paths.run);
      await parts.openImages(mounts, (image, place) => ctx.runtime.mountImage(container.id, image, place));
      for (const mount of mounts.toSorted((a, b) => depth(a) - depth(b))) {
        const whole = mount.subpath === "" && mount.type !== "image";
        mountInRoot(root, mount, whole ? mount.source : parts.partOf(mount), places);
      }
    }
    return await use(jobsIn(root, hasNetworkFsIn(realPath(root))));
  })) as T;
}

const depth = ({ target }: MountPoint): number => target.split("/").length;

const overlap = (a: string, b: string): boolean =>
  a === "/" || b === "/" || `${a}/`.startsWith(`${b}/`) || `${b}/`.startsWith(`${a}/`);

/** Creates the working directory, as the first start would. Conflicts are left for that start to report. */
function makeDirectory(root: string, path: string): void {
  try {
    openInRoot(root, path, { make: true })[Symbol.dispose]();
  } catch (error) {
    if (!(error instanceof SkeinError)) throw error;
  }
}

/** The /etc files of the container's last run. */
function etcMounts(ctx: EngineContext, container: Container): [target: string, source: string][] {
  const { hosts, hostname, resolvConf } = etcFiles(ctx, container);
  return Object.entries({ "/etc/hosts": hosts, "/etc/hostname": hostname, "/etc/resolv.conf": resolvConf });
}

/** Bind-mounts `source` at `target`. Creates a missing mount point, as a start does. */
export function mountInRoot(
  root: string,
  { target, rw }: Pick<MountPoint, "target" | "rw">,
  source: string,
  places: DisposableStack,
): void {
  using file = findInRoot(source, "/", { leaf: true });
  // The host directory no longer exists, so there is nothing to mount.
  if (!file) return;
  using parent = openInRoot(root, posix.dirname(target), { make: true });
  const entry = parent.entry(rawOf(posix.basename(target)));
  if (!lstatIfAny(entry)) file.stat.isDirectory() ? mkdirSync(entry, 0o755) : writeExclusive(entry, "", 0o444);
  using place = openInRoot(root, target, { leaf: true });
  bindMount(source, place.self, { recursive: true });
  // Reopen the path to get a descriptor of the new mount.
  const mounted = places.use(openInRoot(root, target, { leaf: true }));
  places.defer(() => unmount(mounted.self));
  if (!rw) makeReadOnly(mounted.self);
}

/**
 * The files of a container as its processes see them. Where none runs, its layers are mounted for a while, with its volumes,
 * bind mounts and images in their places: `docker cp` of a database's directory finds the database, and what is copied there
 * is not hidden by the volume at the next start. Who reads has a view of its own, and holds nobody up, however slow it is.
 * Nothing starts the container while somebody writes, which would lose what either writes.
 */
import { lstatSync, mkdirSync, realpathSync, statSync } from "node:fs";
import { posix } from "node:path";
import { deferred } from "../../../base/async.ts";
import { errnoOf, notFound, SkeinError } from "../../../base/errors.ts";
import { hasNetworkFsIn, maySeeNetworkFs } from "../../../kernel/mounts/network-fs.ts";
import { bindMount, makeReadOnly, touch, unmount } from "../../../kernel/mounts/mount.ts";
import type { EngineContext } from "../../context.ts";
import { type InRoot, jobsIn } from "../../file-copy-process.ts";
import { borrowVolumes, mountsRespond } from "../../volumes/mounting.ts";
import { openParts } from "../../volumes/subpath.ts";
import type { Container } from "../container.ts";
import { resolveInRoot } from "./copyup.ts";
import { etcFiles } from "../network/etc-files.ts";
import { queryProcess, reach } from "../lifecycle/exit-race.ts";
import type { MountPoint } from "../record.ts";
import { openInRoot } from "./rootpath.ts";

type Use<T> = (inRoot: InRoot) => Promise<T>;

/** Runs `use` with the container's root, to read there. `wanted`, inside it, is what that is for. */
export function readFiles<T>(ctx: EngineContext, container: Container, wanted: string, use: Use<T>): Promise<T> {
  return withFiles(ctx, container, wanted, use, async () => {
    const view = () => opened((use) => inPlace(ctx, container, wanted, use, "read"), use);
    try {
      return await view();
    } catch (error) {
      if (errnoOf(error) !== "EROFS") throw error;
      // It has never run: a place for one of its mounts is still to be made.
      await inPlace(ctx, container, wanted, async () => {}, "write");
      return await view();
    }
  });
}

/** The same to write there. */
export function writeFiles<T>(ctx: EngineContext, container: Container, wanted: string, use: Use<T>): Promise<T> {
  const noted: Use<T> = (inRoot) => {
    const write = use(inRoot);
    container.writes.add(write);
    return write.finally(() => container.writes.delete(write));
  };
  return withFiles(ctx, container, wanted, noted, async () => {
    const value = await inPlace(ctx, container, wanted, use, "write");
    return { done: Promise.resolve(value) };
  });
}

/** `atRest` runs under the container's lock, what it gives no longer. */
async function withFiles<T>(
  ctx: EngineContext,
  container: Container,
  wanted: string,
  use: Use<T>,
  atRest: () => Promise<{ done: Promise<T> }>,
): Promise<T> {
  const { id, record } = container;
  const path = posix.resolve("/", wanted).replace(/\/$/, "");
  for (;;) {
    // A process that has ended counts as running until its exit has been dealt with.
    const live = await queryProcess(ctx, container, async () => {
      const pid = container.run?.process.pid;
      const running = pid !== undefined;
      const open = (use: Use<T>) =>
        ctx.runtime.withRootfs(id, (root) => use(jobsIn(root, !running || maySeeNetworkFs(pid))), { running });
      return container.up && (await reach(opened(open, use)));
    });
    if (live) return await live.done;
    // Before the lock is taken.
    await mountsRespond(
      ctx,
      record.mounts.filter(({ target }) => overlap(path, target)),
    );
    const rested = await ctx.locks.run(id, async () => {
      if (ctx.registry.byId(id) !== container) throw notFound(`No such container: ${id}`);
      // Started meanwhile: one that runs is not locked while files are copied.
      return container.up ? undefined : await atRest();
    });
    if (rested) return await rested.done;
  }
}

/** Settles as soon as the files lie open. */
async function opened<T>(open: (use: Use<T>) => Promise<T>, use: Use<T>): Promise<{ done: Promise<T> }> {
  const isOpen = deferred<void>();
  const done = open((inRoot) => {
    isOpen.resolve();
    return use(inRoot);
  });
  await Promise.race([isOpen.promise, done]);
  return { done };
}

async function inPlace<T>(
  ctx: EngineContext,
  container: Container,
  wanted: string,
  use: Use<T>,
  to: "read" | "write",
): Promise<T> {
  const open = to === "read" ? ctx.runtime.withLayers : ctx.runtime.withRootfs;
  const mounts = container.record.mounts.filter(({ type }) => type !== "tmpfs");
  return (await open.call(ctx.runtime, container.id, async (root) => {
    await using borrowed = new AsyncDisposableStack();
    using places = new DisposableStack();
    const path = resolveInRoot(root, wanted);
    const isWanted = (target: string) => overlap(path, resolveInRoot(root, target));
    const { started, config } = container.record;
    if (!started && isWanted(config.WorkingDir)) makeDirectory(root, config.WorkingDir);
    for (const [target, source] of to === "read" && started ? etcPlaces(ctx, container) : []) {
      const isThere = lstatSync(resolveInRoot(root, target), { throwIfNoEntry: false })?.isFile();
      if (isThere && isWanted(target)) putInPlace(root, { target, rw: false }, source, places);
    }
    // A file server that does not answer is in nobody's way who wants other files.
    if (mounts.some(({ target }) => isWanted(target))) {
      borrowed.use(await borrowVolumes(ctx, container));
      using parts = openParts(ctx.paths.run);
      await parts.openImages(mounts, (image, place) => ctx.runtime.mountImage(container.id, image, place));
      for (const mount of mounts.toSorted((a, b) => depth(a) - depth(b))) {
        const whole = mount.subpath === "" && mount.type !== "image";
        putInPlace(root, mount, whole ? mount.source : parts.partOf(mount), places);
      }
    }
    return await use(jobsIn(root, hasNetworkFsIn(realpathSync(root))));
  })) as T;
}

const depth = ({ target }: MountPoint): number => target.split("/").length;

const overlap = (a: string, b: string): boolean => `${a}/`.startsWith(`${b}/`) || `${b}/`.startsWith(`${a}/`);

/** As the first start would. What is in its way is for that to tell. */
function makeDirectory(root: string, path: string): void {
  try {
    openInRoot(root, path, { make: true })[Symbol.dispose]();
  } catch (error) {
    if (!(error instanceof SkeinError)) throw error;
  }
}

/** What its last run had in /etc. */
function etcPlaces(ctx: EngineContext, container: Container): [target: string, source: string][] {
  const { hosts, hostname, resolvConf } = etcFiles(ctx, container);
  return Object.entries({ "/etc/hosts": hosts, "/etc/hostname": hostname, "/etc/resolv.conf": resolvConf });
}

/** Makes the place where there is none, as a start does. */
function putInPlace(
  root: string,
  { target, rw }: Pick<MountPoint, "target" | "rw">,
  source: string,
  places: DisposableStack,
): void {
  const kind = statSync(source, { throwIfNoEntry: false });
  // A directory of the host that is gone: nothing to see.
  if (!kind) return;
  using parent = openInRoot(root, posix.dirname(target), { make: true });
  const entry = parent.entry(posix.basename(target));
  if (!lstatSync(entry, { throwIfNoEntry: false })) kind.isDirectory() ? mkdirSync(entry, 0o755) : touch(entry);
  using place = openInRoot(root, target, { leaf: true });
  bindMount(source, pathOf(place), { recursive: true });
  // Opened again it is what is mounted there.
  const mounted = places.use(openInRoot(root, target, { leaf: true }));
  places.defer(() => unmount(pathOf(mounted)));
  if (!rw) makeReadOnly(pathOf(mounted));
}

const pathOf = ({ fd }: { readonly fd: number }): string => `/proc/self/fd/${fd}`;

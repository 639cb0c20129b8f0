/**
 * Transfers a container's files as tar streams: `docker cp` and `docker export`. The host's `tar` is not used, because
 * it would follow a symbolic link out of the container.
 */
import { posix } from "node:path";
import { conflict, forbidden } from "../../../base/errors.ts";
import type { EngineContext } from "../../context.ts";
import type { InRoot } from "../../files/file-copy-process.ts";
import type { Containers } from "../../types.ts";
import { emitContainer } from "../event-attributes.ts";
import type { Container } from "../../store/container.ts";
import { readFiles, writeFiles } from "./files.ts";
import { abortWhenStalled } from "./stalled-upload.ts";
import { openInRoot } from "../../../runtime/paths/open-in-root.ts";
import { archiveStream } from "../../files/tar.ts";
import { packTree } from "../../files/pack-tree.ts";

interface SplitPath {
  /** The directory to open. */
  readonly dir: string;
  /**
   * An entry of `dir`. "." is the directory itself, as is "/" for the root: clients replace that name in the archive.
   */
  readonly name: string;
  readonly follow: boolean;
}

/**
 * "/a/b" is entry b of /a; "/a/.", "/a/b/.." and "/" name a directory itself. A final symlink is followed only before a
 * slash.
 */
function splitPath(path: string): SplitPath {
  const name = posix.basename(path);
  if (name === "." || name === "..") return { dir: path, name: ".", follow: false };
  if (name === "") return { dir: "/", name: "/", follow: false };
  return { dir: posix.dirname(path), name, follow: path.endsWith("/") };
}

/** Resolves ".." lexically and keeps a trailing "/" or "/.". Docker does this for a download, but not for a stat. */
function cleaned(path: string): string {
  const absolute = posix.normalize(`/${path}`);
  return posix.basename(path) === "." ? `${absolute.replace(/\/$/, "")}/.` : absolute;
}

/** Rejects a directory that is read-only for the container itself, after resolving symlinks. */
async function requireWritable({ record }: Container, dir: string, inRoot: InRoot): Promise<void> {
  const { mounts, hostConfig } = record;
  if (!hostConfig.ReadonlyRootfs && mounts.every(({ rw }) => rw)) return;
  const resolve = async (path: string) => String((await inRoot({ kind: "resolve", dir: path, shown: path })).path);
  const path = await resolve(dir);
  const around: { at: string; rw: boolean }[] = [];
  for (const { target, rw } of mounts) {
    // Resolving a mount target may block on a network file system, so avoid it when the path has no symlinks.
    const at = path === posix.resolve(dir) ? target : await resolve(target);
    if (`${path}/`.startsWith(`${at}/`)) around.push({ at, rw });
  }
  const [mount] = around.sort((a, b) => b.at.length - a.at.length);
  if (mount && !mount.rw) throw forbidden("mounted volume is marked read-only");
  if (!mount && hostConfig.ReadonlyRootfs) throw forbidden("container rootfs is marked read-only");
}

export function archives(
  ctx: EngineContext,
): Pick<Containers, "export" | "changes" | "archiveStat" | "archiveGet" | "archivePut"> {
  const get = (ref: string) => ctx.registry.get(ref);
  const shown = (container: Container, path: string) => `${path} in container ${container.name}`;
  /**
   * Fails if the container was removed during the read. The archive silently omits files that vanish, so it could
   * otherwise be incomplete. Checking the record suffices, because it is deleted before the files.
   */
  const requireNotRemoved = (container: Container) => {
    if (ctx.registry.byId(container.id) !== container)
      throw conflict(`container ${container.name} was removed while it was read`);
  };
  const stat = async (container: Container, path: string, requested = path) => {
    const { dir, name, follow } = splitPath(path);
    // With "..", the path may pass through mounts that it does not end in.
    const needed = path.split("/").includes("..") ? "/" : posix.join("/", dir, name);
    const document = await readFiles(ctx, container, needed, (inRoot) =>
      inRoot({ kind: "stat", dir, name, follow, shown: shown(container, requested) }),
    );
    return { name: posix.basename(path) || "/", ...document };
  };
  return {
    async export(ref) {
      const container = get(ref);
      return archiveStream((out) =>
        // Export only the layers, which excludes secrets, volumes and other mounted files.
        ctx.runtime.withLayers(container.id, async (root) => {
          using open = openInRoot(root, "/");
          await packTree(open, out);
          requireNotRemoved(container);
          emitContainer(ctx, container, "export");
        }),
      );
    },

    async changes(ref) {
      const container = get(ref);
      const kinds = { modified: 0, added: 1, deleted: 2 };
      return (await ctx.runtime.changes(container.id)).map(({ path, kind }) => ({ Path: path, Kind: kinds[kind] }));
    },

    archiveStat: async (ref, path) => stat(get(ref), path),

    async archiveGet(ref, path) {
      const container = get(ref);
      const document = await stat(container, cleaned(path), path);
      const { dir, name, follow } = splitPath(cleaned(path));
      const body = archiveStream((out) =>
        readFiles(ctx, container, posix.join(dir, name), async (inRoot) => {
          await inRoot({ kind: "pack", dir, name, follow, shown: shown(container, path) }, { output: out });
          requireNotRemoved(container);
          emitContainer(ctx, container, "archive-path");
        }),
      );
      return { stat: document, body };
    },

    async archivePut(ref, path, tar, options) {
      const container = get(ref);
      const { record } = container;
      const dir = posix.normalize(`/${path}`);
      // With -a, all files are owned by the container's user. If it has none, the archive's owners are kept.
      const owner =
        options.copyUidGid && record.config.User !== ""
          ? await ctx.runtime.userOf(container.id, record.config.User)
          : undefined;
      const how = { noOverwriteDirNonDir: options.noOverwriteDirNonDir, ...(owner && { owner }) };
      await writeFiles(ctx, container, dir, async (inRoot) => {
        await requireWritable(container, dir, inRoot);
        await inRoot(
          { kind: "extract", dir, shown: shown(container, path), options: how },
          {
            input: abortWhenStalled(ctx.clock, tar, () => container.awaitsWrites || ctx.locks.isAwaited(container.id)),
          },
        );
      });
      emitContainer(ctx, container, "extract-to-dir");
    },
  };
}

/** Prepares the `--mount`s of a RUN step on the host. */
import { join, posix } from "node:path";
import { invalid, notFound } from "../../base/errors.ts";
import { hexId } from "../../base/id.ts";
import { createYielder } from "../../base/yield.ts";
import type { Mount } from "../../runtime/types.ts";
import { builtinArgs } from "../builtin-args.ts";
import type { CacheMounts } from "../cache/cache-mounts.ts";
import { exactText, settledPath, type Raw, raw, rawOf, rawPath, trustedPath } from "../../runtime/paths/byte-paths.ts";
import { LayerFileWriter } from "../files/layer-writer.ts";
import { Patterns } from "../files/patterns.ts";
import type { Node } from "../../runtime/paths/tree.ts";
import { isSeeded } from "../plan/mounts.ts";
import type { PlannedMount } from "../plan/types.ts";
import type { BuildJob, FileSource } from "./host.ts";
import { mountLayers } from "./overlay.ts";
import { serveAgent } from "./ssh-agent.ts";
import { HeldFile } from "../../runtime/paths/held-file.ts";
import { chmodSync, chownSync, mkdirWithParents, writeExclusive } from "../../runtime/paths/calls.ts";
import { removeTree } from "../../base/storage/remove-tree.ts";

export interface ReadyMounts {
  readonly mounts: Mount[];
  readonly env: string[];
}

export async function prepareMounts(
  job: BuildJob,
  caches: CacheMounts,
  planned: readonly PlannedMount[],
  undo: AsyncDisposableStack,
): Promise<ReadyMounts> {
  const ready: ReadyMounts = { mounts: [], env: [] };
  // All steps lock caches in the same order, to avoid deadlocks.
  const lockOrder = (mount: PlannedMount) =>
    Buffer.from(mount.type === "cache" ? cacheMountName(job.request, mount) : "");
  const ordered = planned.toSorted((a, b) => lockOrder(a).compare(lockOrder(b)));
  const maybeYield = createYielder(job.signal);
  for (const mount of ordered) {
    await maybeYield();
    await makers[mount.type](job, mount, ready, undo, caches);
  }
  return ready;
}

type Maker = (
  job: BuildJob,
  mount: PlannedMount,
  ready: ReadyMounts,
  undo: AsyncDisposableStack,
  caches: CacheMounts,
) => Promise<void>;

const makers: Record<PlannedMount["type"], Maker> = { bind, cache, tmpfs, secret, ssh };

async function bind(
  job: BuildJob,
  mount: PlannedMount,
  { mounts }: ReadyMounts,
  undo: AsyncDisposableStack,
): Promise<void> {
  const { node } = find(await job.source(mount.origin), mount);
  const { run } = job.host.paths;
  // Refer to directories by descriptor: mount options and the runtime's spec are text, but a path need not be UTF-8.
  using held = new DisposableStack();
  const hold = (directory: Raw): string => held.use(HeldFile.trusted(settledPath(directory))).self;
  const layers = node.layers.map(hold);
  const isDirectory = node.stat.isDirectory();
  const name = isDirectory ? "" : exactText(rawPath.basename(node.at));
  let source: string;
  if (mount.readonly && name !== undefined) {
    // A read-only bind mount would not protect the source: the runtime creates nested mount points before it makes a
    // bind mount read-only, and a privileged step can remount one. An overlay without an upper directory is never
    // writable; it needs two lower directories.
    const lower = isDirectory ? layers : [hold(rawPath.dirname(node.at))];
    const { path } = undo.use(mountLayers(run, lower.length > 1 ? lower : [...lower, job.directory()]));
    source = join(path, name);
  } else if (isDirectory) {
    const dir = job.directory();
    source = undo.use(mountLayers(run, layers, { upper: join(dir, "upper"), work: join(dir, "work") })).path;
    // overlayfs shows the owner and mode of the upper directory.
    chownSync(trustedPath(source), node.stat.uid, node.stat.gid);
    chmodSync(trustedPath(source), node.stat.mode & 0o7777);
  } else {
    // The step gets a private copy that it may modify.
    const dir = job.directory();
    await copyInto(job, dir, mount, raw`file`);
    source = join(dir, "file");
  }
  mounts.push({ type: "bind", source, target: mount.target, readonly: mount.readonly, options: [] });
}

function find({ tree }: FileSource, { source }: PlannedMount): { path: Raw; node: Node } {
  const found = tree.find(rawOf(source), true);
  if (!found) throw notFound(`${JSON.stringify(posix.resolve("/", source))}: not found`);
  return found;
}

async function copyInto(job: BuildJob, dir: string, mount: PlannedMount, fileName?: Raw): Promise<void> {
  const source = await job.source(mount.origin);
  const found = find(source, mount);
  const target = found.node.stat.isDirectory() ? "" : (fileName ?? rawPath.basename(found.path));
  const composer = new LayerFileWriter({ key: "", parent: "", upper: dir, lower: [] }, { link: false });
  const options = { owner: undefined, mode: undefined, exclude: new Patterns([]), signal: job.signal };
  await composer.put(source.tree, [{ target, ...found, parents: [] }], "/", options);
}

/** As in BuildKit, a different owner or mode selects a different cache. */
export function cacheMountName(request: BuildJob["request"], mount: PlannedMount): string {
  const { id, target, uid = 0, gid = 0, mode = 0o755 } = mount;
  const owned = uid === 0 && gid === 0 && mode === 0o755 ? "" : `,uid=${uid},gid=${gid},mode=${mode.toString(8)}`;
  const { cacheNamespace } = builtinArgs(request);
  return `${cacheNamespace && `${cacheNamespace}/`}${id || posix.normalize(target)}${owned}`;
}

/** Separates a cache mount's name from its seed, the origin of its initial files. Each seed gets its own cache. */
const SEED = ",from=";
export const withoutSeed = (name: string): string => name.split(SEED, 1)[0] ?? name;

async function cache(
  job: BuildJob,
  mount: PlannedMount,
  { mounts }: ReadyMounts,
  undo: AsyncDisposableStack,
  caches: CacheMounts,
): Promise<void> {
  const seed = isSeeded(mount) ? await job.source(mount.origin) : undefined;
  const name = cacheMountName(job.request, mount) + (seed ? `${SEED}${seed.id}:${mount.source}` : "");
  // Look the seed up first, so that no cache is created if it is missing.
  const root = seed && find(seed, mount).node.stat;
  const source = await caches.take(name, mount, job.signal, undo, async (path) => {
    const { uid = 0, gid = 0, mode = 0o755 } = root?.isDirectory() ? root : mount;
    chownSync(trustedPath(path), uid, gid);
    chmodSync(trustedPath(path), mode & 0o7777);
    if (seed) await copyInto(job, path, mount);
  });
  mounts.push({ type: "bind", source, target: mount.target, readonly: mount.readonly, options: [] });
}

async function tmpfs(_: BuildJob, { target, size }: PlannedMount, { mounts }: ReadyMounts): Promise<void> {
  const options = ["exec", ...(size === undefined ? [] : [`size=${size}`])];
  mounts.push({ type: "tmpfs", source: "tmpfs", target, readonly: false, options });
}

async function secret(
  job: BuildJob,
  mount: PlannedMount,
  ready: ReadyMounts,
  undo: AsyncDisposableStack,
): Promise<void> {
  const id = mount.id || mount.source || posix.basename(mount.target);
  const data = await job.request.client.secret?.(id);
  if (data === undefined) {
    if (mount.required) throw notFound(`secret ${id}: not found`);
    return;
  }
  if (mount.env !== undefined) ready.env.push(`${mount.env || id}=${Buffer.from(data).toString("utf8")}`);
  if (mount.env !== undefined && mount.target === "") return;
  const path = join(job.host.paths.run, "secrets", hexId().slice(0, 16));
  mkdirWithParents(trustedPath(join(path, "..")), 0o700);
  undo.defer(() => removeTree(path));
  writeExclusive(trustedPath(path), data, 0o600);
  chownSync(trustedPath(path), mount.uid ?? 0, mount.gid ?? 0);
  chmodSync(trustedPath(path), mount.mode ?? 0o400);
  const target = mount.target || `/run/secrets/${posix.basename(id)}`;
  ready.mounts.push({ type: "bind", source: path, target, readonly: true, options: [] });
}

async function ssh(job: BuildJob, mount: PlannedMount, ready: ReadyMounts, undo: AsyncDisposableStack): Promise<void> {
  const id = mount.id || "default";
  const path = await serveAgent(job, id, undo);
  if (path === undefined) {
    if (mount.required) throw invalid(`unset ssh forward key ${id}`);
    return;
  }
  chownSync(trustedPath(path), mount.uid ?? 0, mount.gid ?? 0);
  chmodSync(trustedPath(path), mount.mode ?? 0o600);
  const index = ready.mounts.filter(({ target }) => target.startsWith("/run/buildkit/ssh_agent.")).length;
  const target = mount.target || `/run/buildkit/ssh_agent.${index}`;
  ready.mounts.push({ type: "bind", source: path, target, readonly: false, options: [] });
  if (!ready.env.some((entry) => entry.startsWith("SSH_AUTH_SOCK="))) ready.env.push(`SSH_AUTH_SOCK=${target}`);
}

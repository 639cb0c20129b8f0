/** Looks at the files of a volume or a bind mount, without mounting or changing anything. */
import { type BigIntStats, existsSync } from "node:fs";
import { realpath, stat, statfs } from "node:fs/promises";
import { join, relative } from "node:path";
import type { PinnedDirectory } from "#proto/docker/swarmkit/objects_pb.js";
import { orAbort } from "../../base/async.ts";
import { errnoOf } from "../../base/errors.ts";
import { readFileIfAny, writeFileAtomic } from "../../base/storage/file.ts";
import { timeLimit } from "../../base/time/clock.ts";
import { isMounted } from "../../kernel/mounts/mount.ts";
import { awaitNetworkFs } from "../../kernel/mounts/network-fs.ts";
import { rawOf } from "../../runtime/paths/byte-paths.ts";
import type { Stats } from "../../runtime/paths/calls.ts";
import type { FoundVolume } from "../../swarm/calls/search-calls.ts";
import { isBindPath } from "../../swarm/volumes/storage.ts";
import { bindSource, movedSource } from "../containers/files/docker-root.ts";
import { exceptMountPoints } from "../containers/files/mount-point-files.ts";
import type { EngineContext } from "../context.ts";
import { hasFile } from "../files/find-file.ts";
import { hasOptionsOrPlugin, isBindVolume, type Volume } from "../store/volume-record.ts";
import type { DirectoryContents, DirectoryDisk, DirectoryState } from "./directory-records.ts";
import { listSubmounts, type Submount } from "./submounts.ts";

type Host = Pick<EngineContext, "volumes" | "paths" | "clock" | "registry">;
type SearchHost = Host & Pick<EngineContext, "plugins">;

/** The statfs(2) types of tmpfs, ramfs, hugetlbfs, proc, sysfs, cgroup, cgroup2, debugfs and bpf. */
const volatileTypes = new Set([
  0x01021994, 0x858458f6, 0x958458f6, 0x9fa0, 0x62656572, 0x27e0eb, 0x63677270, 0x64626720, 0xcafe4a11,
]);
/** Those of NFS, CIFS, SMB2, Ceph and FUSE, through which several nodes may see the same files. */
const sharedTypes = new Set([0x6969, 0xff534d42, 0xfe534d42, 0x00c36400, 0x65735546]);
/** A first start waits for the measurement, so a large volume gets only a lower bound. */
const MEASURE_MS = 1_000;
const withData = { hasFiles: true, hasOnlyEmptyFiles: false, isVolatile: false };

function ignoreMissing(error: unknown): undefined {
  if (["ENOENT", "ENOTDIR"].includes(errnoOf(error) ?? "")) return undefined;
  throw error;
}

/** Returns the path whose files a container would get now, if they can be seen without mounting them. */
async function locateVolume({ paths }: Host, volume: Volume | undefined, declaredDevice: string) {
  if (volume?.plugin || volume?.sealed || volume?.unread !== undefined) return undefined;
  if (volume && !volume.options.type) return volume.path;
  const device = volume?.options.device ?? declaredDevice;
  if (!/^\/(?!\/)/.test(device)) return undefined;
  // While another container keeps the volume mounted, a disk that is mounted later does not appear in it.
  if (volume && isBindVolume(volume.options) && isMounted(volume.path)) return volume.path;
  await awaitNetworkFs([device]);
  return movedSource(paths, device) ?? device;
}

interface Tree {
  readonly path: string;
  readonly volume?: Volume | undefined;
  /** The relative paths of the submounts, which are examined separately. */
  readonly skipped?: readonly string[];
}

/** Visits files until `visit` returns true, except `lost+found`, mount points and unchanged copies from an image. */
function visitOwnFiles(host: Host, { path, volume, skipped = [] }: Tree, visit: (file: Stats) => boolean) {
  const copy = volume?.imageCopy;
  const isData = exceptMountPoints(host, volume?.path ?? path);
  const isFromImage = ({ ctimeMs }: Stats) => copy && ctimeMs >= copy.fromMs && ctimeMs <= copy.untilMs;
  const skippedPaths = ["lost+found", ...skipped].map((name) => rawOf(name));
  return hasFile(path, (name, file) => isData(name, file) && !isFromImage(file) && visit(file), skippedPaths);
}

async function examineTree(host: Host, tree: Tree, file: BigIntStats): Promise<DirectoryContents | undefined> {
  const { path, volume } = tree;
  if (file.isBlockDevice()) return { ...withData, identity: "device" };
  const isVolatile = volatileTypes.has((await statfs(path)).type);
  // Editors replace a file with each change, so its inode says nothing.
  if (file.isFile()) return { ...withData, identity: "file", hasFiles: file.size > 0n, isVolatile };
  if (!file.isDirectory()) return undefined;
  // Device numbers change between boots. Inode numbers are reused, and not every file system has birth times.
  const created = volume && !volume.options.type ? volume.created : "";
  const identity = `${file.ino}/${file.birthtimeNs}/${created}`;
  let hasEmptyFile = false;
  const hasData = await visitOwnFiles(host, tree, ({ size }) => {
    hasEmptyFile ||= size === 0;
    // The files of /proc and /sys have no size, and a volatile directory is never compared.
    return size > 0 || isVolatile;
  });
  return { identity, hasFiles: hasData || hasEmptyFile, hasOnlyEmptyFiles: hasEmptyFile && !hasData, isVolatile };
}

/** Examines the present submounts, and whatever is at the paths of the recorded ones. */
async function examineSubmounts(host: Host, root: Tree, mounted: readonly Submount[], recorded: readonly string[]) {
  const states: NonNullable<DirectoryState["submounts"]> = [];
  for (const path of new Set([...mounted.map((mount) => mount.path), ...recorded])) {
    const mount = mounted.find((other) => other.path === path);
    const tree = { ...root, path: join(root.path, path), skipped: mounted.map((other) => relative(path, other.path)) };
    try {
      if (!mount) await awaitNetworkFs([tree.path]);
      const contents = mount?.isRemote
        ? { ...withData, identity: "remote" }
        : await examineTree(host, tree, await stat(tree.path, { bigint: true }));
      if (!contents) continue;
      const isDisk = mount !== undefined && !contents.isVolatile;
      states.push({ ...contents, path, isDisk });
    } catch (error) {
      // Without a record, there is nothing to protect.
      if (recorded.includes(path)) ignoreMissing(error);
    }
  }
  return states;
}

async function locateDirectory(host: Host, { source, device }: PinnedDirectory): Promise<Tree | undefined> {
  if (isBindPath(source)) {
    await awaitNetworkFs([source]);
    return { path: bindSource(host.paths, source) };
  }
  const volume = host.volumes.findOnDisk(source);
  if (!volume && device === "") return { path: join(host.paths.volumes, source, "_data") };
  const path = await locateVolume(host, volume, device);
  return path === undefined ? undefined : { path, volume };
}

async function examineDirectory(
  host: Host,
  directory: PinnedDirectory,
  recordedSubmounts: readonly string[],
): Promise<DirectoryState | undefined> {
  if (!isBindPath(directory.source)) await host.volumes.filled(directory.source);
  const tree = await locateDirectory(host, directory);
  if (!tree) return undefined;
  const { path, volume } = tree;
  await awaitNetworkFs([path]);
  const file = await stat(path, { bigint: true }).catch(ignoreMissing);
  if (!file) return { path };
  // A volume with a device shows the mounts below that only with `o=rbind`.
  const isRecursive = !(volume ? volume.options.type : directory.device) || /\brbind\b/.test(volume?.options.o ?? "");
  const checksSubmounts = file.isDirectory() && isRecursive && !directory.ignoresSubmounts;
  const mounted = checksSubmounts ? await listSubmounts(host.paths, path) : [];
  const contents = await examineTree(host, { ...tree, skipped: mounted.map((mount) => mount.path) }, file);
  if (!contents) return undefined;
  const found = { ...contents, generation: volume?.identity?.generation ?? 1 };
  const realPath = await realpath(path).catch(() => path);
  if (!checksSubmounts || found.isVolatile) return { path, realPath, found };
  return { path, realPath, found, submounts: await examineSubmounts(host, tree, mounted, recordedSubmounts) };
}

async function identifyDirectory(host: Host, directory: PinnedDirectory, subpath: string): Promise<string | undefined> {
  const tree = await locateDirectory(host, directory);
  if (!tree) return undefined;
  await awaitNetworkFs([tree.path]);
  const root = await stat(tree.path, { bigint: true });
  if (root.isBlockDevice()) return `device ${root.rdev} ${subpath}`;
  const file = await stat(join(tree.path, subpath), { bigint: true });
  return file.isDirectory() || file.isFile() ? `${file.dev}/${file.ino}` : undefined;
}

export function localDirectoryDisk(host: Host): DirectoryDisk {
  const path = join(host.paths.root, "pinned-directories.json");
  return {
    examine: (directory, submounts) => examineDirectory(host, directory, submounts),
    identify: (directory, subpath) => identifyDirectory(host, directory, subpath),
    readRecords: () => readFileIfAny(path),
    writeRecords: (text) => writeFileAtomic(path, text),
  };
}

async function measureVolume(host: Host, volume: Volume, deadline: number): Promise<FoundVolume["files"]> {
  const path = await locateVolume(host, volume, "");
  if (path === undefined) return undefined;
  await awaitNetworkFs([path]);
  if (!(await stat(path).catch(ignoreMissing))?.isDirectory()) return undefined;
  if (volume.options.type && sharedTypes.has((await statfs(path)).type)) return undefined;
  let bytes = 0;
  let writtenMs: number | undefined;
  const isPartial = await visitOwnFiles(host, { path, volume }, (file) => {
    bytes += file.size;
    writtenMs = Math.max(writtenMs ?? 0, file.mtimeMs);
    return host.clock.steady() > deadline;
  });
  if (writtenMs === undefined && !isPartial) return undefined;
  return { bytes, ageMs: Math.max(0, host.clock.now() - (writtenMs ?? 0)), isPartial };
}

/**
 * Finds the volumes of plugins that this node has never used, and so has no record of. If a plugin fails or is slow, the
 * first task's status reports its volume instead.
 */
async function findInPlugins({ clock, plugins }: SearchHost, names: readonly string[]): Promise<FoundVolume[]> {
  using limit = timeLimit(clock, MEASURE_MS);
  const find = async (name: string): Promise<FoundVolume[]> => {
    const driver = await orAbort(plugins.volumes.driverOf(name), limit.signal).catch(() => undefined);
    return driver === undefined ? [] : [{ name, dataId: "", generation: 0, hasOptions: true }];
  };
  return (await Promise.all(names.filter((name) => plugins.volumes.mayHave({ name })).map(find))).flat();
}

/** Describes those of the named volumes that this node has. */
export async function findVolumes(
  host: SearchHost,
  names: readonly string[],
  hadFiles: (name: string) => boolean,
): Promise<FoundVolume[]> {
  const found = await findInPlugins(
    host,
    names.filter((name) => !host.volumes.findOnDisk(name)),
  );
  const deadline = host.clock.steady() + MEASURE_MS;
  for (const name of names) {
    const volume = host.volumes.findOnDisk(name);
    if (!volume) continue;
    const { dataId = "", generation = 0 } = volume.identity ?? {};
    const files = await measureVolume(host, volume, deadline);
    const hasOptions = hasOptionsOrPlugin(volume);
    // The files of any other volume may be out of sight.
    const isPlain = !hasOptions && !volume.sealed && volume.unread === undefined && existsSync(volume.path);
    found.push({ name, dataId, generation, hasOptions, files, neverHadFiles: isPlain && !files && !hadFiles(name) });
  }
  return found;
}

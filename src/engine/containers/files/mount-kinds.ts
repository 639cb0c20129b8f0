/** Classifies a container's mounts as volumes, bind mounts, or special files such as sockets, which hold no data. */
import { stat, statfs } from "node:fs/promises";
import { awaitNetworkFs } from "../../../kernel/mounts/network-fs.ts";
import type { ContainerRecord, MountPoint } from "../../store/container-record.ts";
import { hasOptionsOrPlugin, isBindVolume, type Volume } from "../../store/volume-record.ts";
import type { VolumeStore } from "../../store/volumes.ts";
import type { ContainerMount } from "../../types.ts";
import { heldPathsOf } from "./image-volumes.ts";

/** The statfs(2) types of ext2 to ext4, XFS, Btrfs, ZFS, F2FS, bcachefs, JFS, ReiserFS, NILFS, UBIFS, FAT, exFAT, NTFS and OverlayFS. */
const localTypes = new Set([
  0xef53, 0x58465342, 0x9123683e, 0x2fc12fc1, 0xf2f52010, 0xca451a4e, 0x3153464a, 0x52654973, 0x3434, 0x24051905,
  0x4d44, 0x2011bab0, 0x7366746e, 0x794c7630,
]);

/** The same file systems, as the option `type` of a volume names them. */
const localTypeNames = /^(ext[234]|xfs|btrfs|zfs|f2fs|bcachefs|jfs|reiserfs|nilfs2|ubifs|vfat|exfat|ntfs3?|overlay)$/;

async function isOnLocalFileSystem(path: string): Promise<boolean> {
  const fileSystem = await statfs(path).catch(() => undefined);
  return fileSystem !== undefined && localTypes.has(fileSystem.type);
}

/** The volume's own path says nothing, because its device is mounted there only while a container uses it. */
async function hasLocalDevice({ plugin, options }: Volume): Promise<boolean> {
  const { type = "", device = "" } = options;
  if (plugin) return false;
  if (!isBindVolume(options)) return localTypeNames.test(type);
  await awaitNetworkFs([device]);
  return await isOnLocalFileSystem(device);
}

async function classifyVolume({ target, rw }: MountPoint, volume: Volume | undefined): Promise<ContainerMount> {
  const isLocal = rw && volume !== undefined && (await hasLocalDevice(volume));
  return { target, kind: "volume", hasOptions: hasOptionsOrPlugin(volume), ...(isLocal && { isLocal }) };
}

/** A source that cannot be examined counts as an ordinary bind mount. */
async function classifyBind({ source, target, rw }: MountPoint): Promise<ContainerMount> {
  const file = await stat(source).catch(() => undefined);
  if (file && (file.isSocket() || file.isFIFO() || file.isCharacterDevice())) return { target, kind: "special" };
  const isLocal = rw && file?.isDirectory() && (await isOnLocalFileSystem(source));
  return { target, kind: "bind", ...(isLocal && { isLocal }) };
}

export async function classifyMounts(store: VolumeStore, record: ContainerRecord): Promise<ContainerMount[]> {
  const { mounts } = record;
  const binds = mounts.filter(({ type }) => type === "bind");
  const volumes = mounts.filter(({ type }) => type === "volume");
  await awaitNetworkFs(binds.map(({ source }) => source));
  return [
    ...(await Promise.all(volumes.map((mount) => classifyVolume(mount, store.find(mount.name))))),
    ...heldPathsOf(record).map(({ path }): ContainerMount => ({ target: path, kind: "held" })),
    ...(await Promise.all(binds.map(classifyBind))),
  ];
}

/** Classifies a container's mounts as volumes, bind mounts, or special files such as sockets, which hold no data. */
import { stat, statfs } from "node:fs/promises";
import { awaitNetworkFs } from "../../../kernel/mounts/network-fs.ts";
import type { ContainerRecord, MountPoint } from "../../store/container-record.ts";
import { hasOptionsOrPlugin } from "../../store/volume-record.ts";
import type { VolumeStore } from "../../store/volumes.ts";
import type { ContainerMount } from "../../types.ts";
import { heldPathsOf } from "./image-volumes.ts";

/** The statfs(2) types of ext2 to ext4, XFS, Btrfs, ZFS, F2FS, bcachefs, JFS, ReiserFS, NILFS, UBIFS, FAT, exFAT, NTFS and OverlayFS. */
const localTypes = new Set([
  0xef53, 0x58465342, 0x9123683e, 0x2fc12fc1, 0xf2f52010, 0xca451a4e, 0x3153464a, 0x52654973, 0x3434, 0x24051905,
  0x4d44, 0x2011bab0, 0x7366746e, 0x794c7630,
]);

/** A source that cannot be examined counts as an ordinary bind mount. */
async function classifyBind({ source, target, rw }: MountPoint): Promise<ContainerMount> {
  const file = await stat(source).catch(() => undefined);
  if (file && (file.isSocket() || file.isFIFO() || file.isCharacterDevice())) return { target, kind: "special" };
  const fileSystem = rw && file?.isDirectory() ? await statfs(source).catch(() => undefined) : undefined;
  return { target, kind: "bind", ...(fileSystem && localTypes.has(fileSystem.type) && { isLocal: true }) };
}

export async function classifyMounts(store: VolumeStore, record: ContainerRecord): Promise<ContainerMount[]> {
  const { mounts } = record;
  const binds = mounts.filter(({ type }) => type === "bind");
  const volumes = mounts.filter(({ type }) => type === "volume");
  await awaitNetworkFs(binds.map(({ source }) => source));
  return [
    ...volumes.map(
      ({ target, name }): ContainerMount => ({
        target,
        kind: "volume",
        hasOptions: hasOptionsOrPlugin(store.find(name)),
      }),
    ),
    ...heldPathsOf(record).map(({ path }): ContainerMount => ({ target: path, kind: "held" })),
    ...(await Promise.all(binds.map(classifyBind))),
  ];
}

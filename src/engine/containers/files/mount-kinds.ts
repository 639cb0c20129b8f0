/** Classifies a container's mounts as volumes, bind mounts, or special files such as sockets, which hold no data. */
import { stat } from "node:fs/promises";
import { awaitNetworkFs } from "../../../kernel/mounts/network-fs.ts";
import type { ContainerRecord, MountPoint } from "../../store/container-record.ts";
import { hasOptionsOrPlugin } from "../../store/volume-record.ts";
import type { VolumeStore } from "../../store/volumes.ts";
import type { ContainerMount } from "../../types.ts";
import { heldPathsOf } from "./image-volumes.ts";

/** A source that cannot be examined counts as an ordinary bind mount. */
async function classifyBind({ source, target }: MountPoint): Promise<ContainerMount> {
  const file = await stat(source).catch(() => undefined);
  return { target, kind: file && (file.isSocket() || file.isFIFO() || file.isCharacterDevice()) ? "special" : "bind" };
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

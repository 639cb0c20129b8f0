/**
 * Locates and copies the writable layers and logs of containers. Both engines use overlayfs and the json-file format.
 */
import { join } from "node:path";
import { removeTree } from "../../base/storage/remove-tree.ts";
import { runtimeDirectories } from "../../daemon/previous-runtime.ts";
import type { DaemonConfig } from "../../daemon/settings.ts";
import { connectContainerd, SNAPSHOTTER } from "../../runtime/containerd/client.ts";
import { containerdPaths } from "../../runtime/containerd/config.ts";
import { layersOf } from "../../runtime/rootfs.ts";
import { type HostEngineInfo, type InspectedContainer, usesContainerdStore } from "../inventory.ts";
import { copyTree, ensureDirectory } from "./files.ts";
import { namesIn } from "../../base/storage/file.ts";

/** Returns the directory of a container's writable layer; "" if it is not an overlayfs upper directory. */
export type LayerLocator = (container: Pick<InspectedContainer, "Id" | "GraphDriver">) => Promise<string>;

/** Finds writable layers through containerd. Both engines name a container's snapshot after the container's ID. */
function inContainerd(socket: string, namespace: string): LayerLocator {
  return async ({ Id }) => {
    const containerd = connectContainerd(socket, namespace, { check() {} });
    try {
      const { mounts } = await containerd.snapshots.mounts({ snapshotter: SNAPSHOTTER, key: Id }, containerd.call());
      return layersOf(mounts)[0] ?? "";
    } finally {
      containerd.close();
    }
  };
}

export const skeinLayers = (config: DaemonConfig): LayerLocator =>
  inContainerd(config.containerd ?? containerdPaths(runtimeDirectories(config)).socket, "skein");

/**
 * Whether Docker's writable layers are overlayfs directories that can be located. With containerd's image store, that
 * needs containerd's address, which Docker reports since release 27.
 */
export const hasOverlayLayers = (info: HostEngineInfo): boolean =>
  usesContainerdStore(info) ? info.Driver === SNAPSHOTTER && info.Containerd !== undefined : info.Driver === "overlay2";

export function dockerLayers(info: HostEngineInfo): LayerLocator {
  if (!hasOverlayLayers(info)) return async () => "";
  if (usesContainerdStore(info) && info.Containerd)
    return inContainerd(info.Containerd.Address, info.Containerd.Namespaces.Containers);
  return async ({ GraphDriver }) => GraphDriver.Data.UpperDir ?? "";
}

/** Docker's other log drivers store another format, or nothing. */
export const hasJsonLog = ({ HostConfig }: InspectedContainer): boolean => HostConfig.LogConfig.Type === "json-file";

/** The names of a container's log and its rotated files. */
export const logFiles = (dir: string, id: string): string[] =>
  namesIn(dir).filter((name) => /^(\.\d+(\.gz)?)?$/.test(name.replace(`${id}-json.log`, "")));

/** Replaces the logs of container `toId` with those of `id`. */
export function copyLogs(from: string, id: string, to: string, toId: string, ...options: string[]): void {
  ensureDirectory(to, 0o710);
  for (const name of logFiles(to, toId)) removeTree(join(to, name));
  for (const name of logFiles(from, id)) copyTree(join(from, name), join(to, name.replace(id, toId)), ...options);
}

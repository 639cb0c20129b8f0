/** Accounts for every entry of Docker's data root: it is converted, known to be disposable, or reported. */
import { join } from "node:path";
import { type HostEngineInfo, KEPT_NAME, usesContainerdStore } from "../inventory.ts";
import { isEmpty, isLink } from "./files.ts";
import { movablePlugins } from "./plugins.ts";
import { namesIn } from "../../base/storage/file.ts";

/** The entries that other steps convert, or that are not Docker's data. */
const handled = ["containers", "volumes", "swarm", KEPT_NAME, "lost+found", "nuke-graph-directory.sh"];
/** Caches, temporary files, and the state of networks, which are converted through the API. */
export const disposable = ["builder", "buildkit", "engine-id", "network", "runtimes", "tmp", "trust"];

/** The entries that hold the images and writable layers of the storage driver in use. */
export const layerStore = (info: HostEngineInfo): string[] => [
  join("image", info.Driver),
  ...(usesContainerdStore(info) ? ["rootfs", "image/identity-cache.db"] : [info.Driver]),
  // The containerd that dockerd starts by itself.
  "containerd",
];

/** Whether a directory has nothing but empty directories, as those of unused features have. */
export function holdsNoFile(path: string): boolean {
  const names = isLink(path) ? [] : namesIn(path);
  return isEmpty(path) || (names.length > 0 && names.every((name) => holdsNoFile(join(path, name))));
}

/** The entries that a takeover neither converts nor knows to be disposable, relative to the root. */
export function unknownEntries(root: string, info: HostEngineInfo): string[] {
  const plugins = ["storage", "tmp", ...movablePlugins({ root })].map((name) => join("plugins", name));
  const known = new Set([...handled, ...disposable, ...layerStore(info), ...plugins]);
  return namesIn(root)
    .flatMap((name) =>
      ["image", "plugins"].includes(name) ? namesIn(join(root, name)).map((child) => join(name, child)) : name,
    )
    .filter((name) => !known.has(name) && !holdsNoFile(join(root, name)));
}

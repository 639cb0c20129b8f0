/**
 * Archives a writable layer into the content store. containerd's differ compares the complete lower and merged trees,
 * which can take minutes. The overlayfs upper directory already holds the difference, so it is archived directly, with
 * its whiteouts converted to tar whiteouts. containerd's differ is the fallback when the upper directory is not
 * sufficient.
 */
import { execFile } from "node:child_process";
import { dirname, join } from "node:path";
import { promisify } from "node:util";
import { createBulkYielder } from "../../base/bulk.ts";
import { isEmptyDirectory, readFileIfAny } from "../../base/storage/file.ts";
import { hexId } from "../../base/id.ts";
import type { Containerd, Lease } from "../containerd/client.ts";
import type { OpenLayer } from "../types.ts";
import type { Descriptor } from "./content.ts";
import { withDiskSpaceGuard } from "./disk-space.ts";
import { type LayerListing, layerTar } from "./layer-tar.ts";
import { mediaTypes } from "./manifest.ts";
import { type WrittenBlob, writeBlob } from "./write.ts";
import { initFilesIn } from "../init-files.ts";
import { removeTreeLater } from "../../base/storage/remove-tree.ts";
import { sandboxedCopy } from "../../kernel/process/sandboxed-command.ts";
import { exactText, settledPath, type Raw, rawOf } from "../paths/byte-paths.ts";
import { mkdirSync } from "../paths/calls.ts";
import { walkUpperLayer } from "../upper-layer.ts";

interface Directories extends Pick<OpenLayer, "upper" | "lower"> {
  /** A container may write to the layer meanwhile, so its files are read only in the sandbox. */
  readonly isLive?: boolean;
}

/** Mounts that merge the directories, topmost first. */
const merged = (layers: readonly string[], options: readonly string[]) =>
  layers.length < 2
    ? layers.map((source) => ({ type: "bind", source, options: ["rbind", "ro"] }))
    : [{ type: "overlay", source: "overlay", options: [`lowerdir=${layers.join(":")}`, "index=off", ...options] }];

/**
 * With `redirect_dir` or `metacopy`, the contents of renamed directories and of files with changed metadata stay in the
 * lower layers.
 */
const kernelRefersDown = (): boolean =>
  ["redirect_dir", "metacopy"].some((name) => readFileIfAny(`/sys/module/overlay/parameters/${name}`)?.trim() === "Y");

/**
 * Stores a layer as an uncompressed archive, whose digest is thus its diff id. Returns undefined for an empty layer.
 */
export async function archiveLayer(
  containerd: Containerd,
  layer: Directories,
  lease: Lease,
  refersDown = kernelRefersDown(),
): Promise<Descriptor | undefined> {
  if (isEmptyDirectory(layer.upper)) return undefined;
  const listing = refersDown ? undefined : await listed(layer);
  const blob = listing
    ? await writeBlob(containerd, layerTar(layer.upper, listing, layer.isLive), { lease })
    : await compared(containerd, layer, lease, refersDown ? ["metacopy=on"] : []);
  return { mediaType: mediaTypes.dockerLayer, ...blob };
}

async function compared(
  containerd: Containerd,
  { upper, lower, isLive }: Directories,
  lease: Lease,
  options: readonly string[],
): Promise<WrittenBlob> {
  if (isLive) {
    // containerd opens files by name and could follow a symlink that the container creates meanwhile, so it reads a
    // copy of the layer. After a crash, the copy is removed with the container.
    const copy = join(dirname(upper), `copy-${hexId().slice(0, 16)}`);
    mkdirSync(settledPath(rawOf(copy)), 0o700);
    try {
      const [program, ...args] = sandboxedCopy(upper, copy);
      await withDiskSpaceGuard(containerd.diskSpace, (signal) => promisify(execFile)(program, args, { signal }));
      return await compared(containerd, { upper: copy, lower }, lease, options);
    } finally {
      await removeTreeLater(copy);
    }
  }
  const trees = { left: merged(lower, options), right: merged([upper, ...lower], options) };
  return withDiskSpaceGuard(containerd.diskSpace, async (signal) => {
    const request = { ...trees, mediaType: mediaTypes.ociLayer, ref: `skein-${hexId()}` };
    const { diff } = await containerd.diff.diff(request, containerd.call({ lease, signal }));
    if (!diff) throw new Error("containerd returned no layer");
    return { digest: diff.digest, size: Number(diff.size) };
  });
}

/**
 * Lists written and deleted paths; deletions are whiteouts and entries hidden by an opaque directory. Returns undefined
 * if a name is not valid UTF-8.
 */
async function listed({ upper, lower }: Directories): Promise<LayerListing | undefined> {
  const written: string[] = [];
  const deleted: string[] = [];
  const initFiles = initFilesIn(upper);
  let isText = true;
  const add = (list: string[], path: Raw) => {
    const text = exactText(path);
    if (text === undefined) isText = false;
    else list.push(text);
  };
  await walkUpperLayer(
    upper,
    lower,
    {
      written(path, entry, original) {
        // tar cannot store sockets.
        if (entry.isSocket()) {
          if (original()) add(deleted, path);
        } else if (!initFiles.has(path) || original()) add(written, path);
      },
      deleted: (path) => add(deleted, path),
    },
    createBulkYielder(),
  );
  return isText ? { written: written.sort(), deleted: deleted.sort() } : undefined;
}

/**
 * Archives a writable layer into the content store. containerd's differ compares the complete lower and merged trees,
 * which can take minutes. The overlayfs upper directory already holds the difference, so it is archived directly, with
 * its whiteouts converted to tar whiteouts. containerd's differ is the fallback when the upper directory is not
 * sufficient.
 */
import { readdir } from "node:fs/promises";
import { createBulkYielder } from "../../base/bulk.ts";
import { isEmptyDirectory, readFileIfAny } from "../../base/storage/file.ts";
import { hexId } from "../../base/id.ts";
import type { Containerd, Lease } from "../containerd/client.ts";
import { lookup, sortEntries } from "../rootfs.ts";
import type { OpenLayer } from "../types.ts";
import type { Descriptor } from "./content.ts";
import { withDiskSpaceGuard } from "./disk-space.ts";
import { type LayerListing, layerTar } from "./layer-tar.ts";
import { mediaTypes } from "./manifest.ts";
import { type WrittenBlob, writeBlob } from "./write.ts";
import { initFilesIn } from "../init-files.ts";

type Directories = Pick<OpenLayer, "upper" | "lower">;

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

/** Returns undefined for an empty layer. The archive is uncompressed, so its digest is the diff id. */
export async function archiveLayer(
  containerd: Containerd,
  layer: Directories,
  lease: Lease,
  refersDown = kernelRefersDown(),
): Promise<Descriptor | undefined> {
  if (isEmptyDirectory(layer.upper)) return undefined;
  const listing = refersDown ? undefined : await listed(layer);
  const blob = listing
    ? await writeBlob(containerd, layerTar(layer.upper, listing), { lease })
    : await compared(containerd, layer, lease, refersDown ? ["metacopy=on"] : []);
  return { mediaType: mediaTypes.dockerLayer, ...blob };
}

function compared(
  containerd: Containerd,
  { upper, lower }: Directories,
  lease: Lease,
  options: readonly string[],
): Promise<WrittenBlob> {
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
  const maybeYield = createBulkYielder();
  const todo = [{ at: [] as string[], hidden: false }];
  for (let next = todo.pop(); next; next = todo.pop()) {
    const { at, hidden } = next;
    const entries = await readdir([upper, ...at].join("/"), { withFileTypes: true });
    const { kept, gone, opaque } = await sortEntries(upper, lower, at, entries, hidden);
    if (![...kept.map(({ name }) => name), ...gone].every(isText)) return undefined;
    for (const entry of kept) {
      // tar cannot store sockets.
      if (entry.isSocket()) gone.push(entry.name);
      else written.push([...at, entry.name].join("/"));
      if (entry.isDirectory()) todo.push({ at: [...at, entry.name], hidden: opaque });
    }
    for (const name of gone) {
      await maybeYield();
      if (lookup(lower, [...at, name]) !== undefined) deleted.push([...at, name].join("/"));
    }
  }
  const initFiles = initFilesIn(upper);
  const isOwn = (path: string) => !initFiles.has(path) || lookup(lower, path.split("/")) !== undefined;
  return { written: written.filter(isOwn).sort(), deleted: deleted.sort() };
}

/** Invalid UTF-8 decodes to U+FFFD, and the file cannot be opened by that name. */
const isText = (name: string): boolean => !name.includes("\ufffd");

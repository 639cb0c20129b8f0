/**
 * What an open layer holds, as an archive in the content store. containerd compares two trees, all files of the image against all
 * files of the image and what was written: minutes for nothing where the layer's own directory has the answer. So that directory
 * is archived, with overlay's marks for what was deleted put into those of archives. containerd is asked where it does not have it.
 */
import { readdir } from "node:fs/promises";
import { createYielder } from "../../base/yield.ts";
import { isEmptyDirectory, readFileIfAny } from "../../base/storage/file.ts";
import { hexId } from "../../base/id.ts";
import type { Containerd, Lease } from "../containerd/client.ts";
import { lookup, sortEntries } from "../rootfs.ts";
import type { OpenLayer } from "../types.ts";
import type { Descriptor } from "./content.ts";
import { watched } from "./disk-space.ts";
import { type LayerListing, layerTar } from "./layer-tar.ts";
import { mediaTypes } from "./manifest.ts";
import { type WrittenBlob, writeBlob } from "./write.ts";

type Directories = Pick<OpenLayer, "upper" | "lower">;

/** Directories as one tree, the first on top. */
const merged = (layers: readonly string[], options: readonly string[]) =>
  layers.length < 2
    ? layers.map((source) => ({ type: "bind", source, options: ["rbind", "ro"] }))
    : [{ type: "overlay", source: "overlay", options: [`lowerdir=${layers.join(":")}`, "index=off", ...options] }];

/** Some kernels leave the files of a renamed directory, and the bytes of a file with a new owner or mode, in the layers below. */
const kernelRefersDown = (): boolean =>
  ["redirect_dir", "metacopy"].some((name) => readFileIfAny(`/sys/module/overlay/parameters/${name}`)?.trim() === "Y");

/** Undefined where nothing was written. Not compressed: its digest is that of its contents. */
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
  return watched(containerd.room, async (signal) => {
    const request = { ...trees, mediaType: mediaTypes.ociLayer, ref: `skein-${hexId()}` };
    const { diff } = await containerd.diff.diff(request, containerd.call({ lease, signal }));
    if (!diff) throw new Error("containerd made no layer");
    return { digest: diff.digest, size: Number(diff.size) };
  });
}

/** Deleted is what is marked so, or what an opaque directory hides. Undefined where a name on the way is no text. */
async function listed({ upper, lower }: Directories): Promise<LayerListing | undefined> {
  const written: string[] = [];
  const deleted: string[] = [];
  const breath = createYielder();
  const todo = [{ at: [] as string[], hidden: false }];
  for (let next = todo.pop(); next; next = todo.pop()) {
    const { at, hidden } = next;
    const entries = await readdir([upper, ...at].join("/"), { withFileTypes: true });
    const { kept, gone, opaque } = await sortEntries(upper, lower, at, entries, hidden);
    if (![...kept.map(({ name }) => name), ...gone].every(isText)) return undefined;
    for (const entry of kept) {
      // No archive has sockets.
      if (entry.isSocket()) gone.push(entry.name);
      else written.push([...at, entry.name].join("/"));
      if (entry.isDirectory()) todo.push({ at: [...at, entry.name], hidden: opaque });
    }
    for (const name of gone) {
      await breath();
      if (lookup(lower, [...at, name]) !== undefined) deleted.push([...at, name].join("/"));
    }
  }
  return { written: written.sort(), deleted: deleted.sort() };
}

/** Bytes that are no UTF-8 are read as this character, and the file is not found by it. */
const isText = (name: string): boolean => !name.includes("\ufffd");

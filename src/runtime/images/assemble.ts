/** From layers in the content store to an image: config, manifest, snapshots, names. */
import { hostPlatform, type Platform } from "../../base/platform.ts";
import type { Containerd, Lease } from "../containerd/client.ts";
import type { ImageConfig } from "../types.ts";
import { addLabels, type Descriptor, gcLabels, requireLayers, sha256 } from "./content.ts";
import { chainIds, mediaTypes } from "./manifest.ts";
import type { Records } from "./records.ts";
import { unpack } from "./unpack.ts";
import { writeBytes } from "./write.ts";

export interface AssembledImage {
  readonly config: Uint8Array;
  readonly configDigest: string;
  /** Descriptors of the layers, lowest first, all in the content store. */
  readonly layers: readonly Descriptor[];
  readonly diffIds: readonly string[];
}

/** The manifest as its maker wrote it: kept byte for byte, so that its digest stays true. */
export interface OriginalManifest {
  readonly bytes: Uint8Array;
  readonly mediaType: string;
}

/** Keeps an image whose layers are unpacked under its id and `names`. Gives the id. */
export async function storeImage(
  containerd: Containerd,
  records: Records,
  parts: AssembledImage,
  names: readonly string[],
  lease: Lease,
  original?: OriginalManifest,
  index?: string,
): Promise<string> {
  const target = await storeManifest(containerd, parts, lease, original, { oci: index !== undefined });
  const id = parts.configDigest;
  await records.changing.run(id, async () => {
    for (const name of [id, ...names]) await records.point(name, id, target, lease, index);
  });
  return id;
}

/** Writes an image that nothing but the lease keeps yet. */
export async function storeManifest(
  containerd: Containerd,
  parts: AssembledImage,
  lease: Lease,
  original?: OriginalManifest,
  options: { readonly oci?: boolean } = {},
): Promise<Descriptor> {
  const { bytes, mediaType } = original ?? manifestOf(parts, options.oci);
  await writeConfig(containerd, parts, lease);
  const labels = gcLabels.manifest(
    parts.configDigest,
    parts.layers.map((layer) => layer.digest),
  );
  const { digest } = await writeBytes(containerd, bytes, { lease, labels });
  // From here on the manifest keeps them. Without one the image would run, and could never leave this host.
  await requireLayers(containerd, parts.layers);
  return { mediaType, digest, size: bytes.length };
}

/** Docker's words for OCI's kinds of layers; zstd has none. */
const inDockersWords: Record<string, string> = {
  [mediaTypes.ociLayer]: mediaTypes.dockerLayer,
  [mediaTypes.ociLayerGzip]: mediaTypes.dockerLayerGzip,
};
const inOciWords = Object.fromEntries(Object.entries(inDockersWords).map(([oci, docker]) => [docker, oci]));

/** Docker's manifest, or OCI's where a layer needs it: the two are not mixed. */
function manifestOf(parts: AssembledImage, wanted = false): { bytes: Uint8Array; mediaType: string } {
  const oci = wanted || parts.layers.some(({ mediaType }) => mediaType === mediaTypes.ociLayerZstd);
  const words = oci ? inOciWords : inDockersWords;
  const mediaType = oci ? mediaTypes.ociManifest : mediaTypes.dockerManifest;
  const document = {
    schemaVersion: 2,
    mediaType,
    config: {
      mediaType: oci ? mediaTypes.ociConfig : mediaTypes.dockerConfig,
      size: parts.config.length,
      digest: parts.configDigest,
    },
    layers: parts.layers.map((layer) => ({
      mediaType: words[layer.mediaType] ?? layer.mediaType,
      size: layer.size,
      digest: layer.digest,
    })),
  };
  return { bytes: Buffer.from(JSON.stringify(document)), mediaType };
}

/** The config leads the garbage collector to the unpacked root file system. */
async function writeConfig(containerd: Containerd, parts: AssembledImage, lease: Lease): Promise<void> {
  const top = chainIds(parts.diffIds).at(-1);
  const labels = top === undefined ? {} : gcLabels.snapshot(top);
  await writeBytes(containerd, parts.config, { lease, labels });
  if (top !== undefined) await addLabels(containerd, parts.configDigest, labels);
}

/** One layer, already in the content store, becomes an image of its own (`docker import`). */
export async function imageOfLayer(
  containerd: Containerd,
  layer: Descriptor,
  options: { config?: ImageConfig; comment?: string; platform?: Platform; now: Date },
  lease: Lease,
): Promise<AssembledImage> {
  const diffIds = await unpack(containerd, [layer], lease);
  const { os, architecture, variant } = options.platform ?? hostPlatform();
  const created = options.now.toISOString();
  const document = {
    architecture,
    ...(variant && { variant }),
    comment: options.comment ?? "",
    config: options.config ?? {},
    created,
    history: [{ created, comment: options.comment ?? "" }],
    os,
    rootfs: { type: "layers", diff_ids: diffIds },
  };
  const bytes = Buffer.from(JSON.stringify(document));
  return { config: bytes, configDigest: sha256(bytes), layers: [layer], diffIds };
}

/** Assembles an image from layers in the content store: writes its config and manifest, and records its names. */
import { hostPlatform, type Platform } from "../../base/platform.ts";
import type { Containerd, Lease } from "../containerd/client.ts";
import type { ImageConfig } from "../types.ts";
import { type Descriptor, gcLabels, sha256 } from "./content.ts";
import { chainIds, mediaTypes, parseManifest } from "./manifest.ts";
import type { Records } from "./records.ts";
import { unpack } from "./unpack.ts";
import { writeBytes } from "./write.ts";
import { verifyLayers } from "./verify-layers.ts";
import { invalid } from "../../base/errors.ts";

export interface AssembledImage {
  readonly config: Uint8Array;
  readonly configDigest: string;
  /** Descriptors of the layers, lowest first, all in the content store. */
  readonly layers: readonly Descriptor[];
  readonly diffIds: readonly string[];
}

/** The original manifest, stored byte for byte to preserve its digest. */
export interface OriginalManifest {
  readonly bytes: Uint8Array;
  readonly mediaType: string;
}

/** Records an image, whose layers must be unpacked, under its id and `names`. Returns the id. */
export async function storeImage(
  containerd: Containerd,
  records: Records,
  parts: AssembledImage,
  names: readonly string[],
  lease: Lease,
  original?: OriginalManifest,
  index?: string,
  forTask = false,
): Promise<string> {
  const id = parts.configDigest;
  const stored = original && (await records.get(id))?.target.digest;
  const target = await storeManifest(containerd, parts, lease, original, { oci: index !== undefined, stored });
  await records.changing.run(id, async () => {
    for (const name of [id, ...names]) await records.point(name, id, target, lease, index, forTask);
  });
  return id;
}

/**
 * Writes an image's config and manifest. Only the lease references them afterwards. `stored` is the manifest that the
 * image already has. It is not verified again, so that pulling a stored image does not delay a task.
 */
export async function storeManifest(
  containerd: Containerd,
  parts: AssembledImage,
  lease: Lease,
  original?: OriginalManifest,
  options: { readonly oci?: boolean; readonly stored?: string | undefined } = {},
): Promise<Descriptor> {
  const { bytes, mediaType } = original ?? manifestOf(parts, options.oci);
  const labels = gcLabels.manifest(
    parts.configDigest,
    parts.layers.map((layer) => layer.digest),
  );
  const [{ digest }] = await Promise.all([
    writeBytes(containerd, bytes, { lease, labels }),
    writeConfig(containerd, parts, lease),
  ]);
  // The manifest now references the layers. If one were missing, the image would run but could never be pushed or
  // saved.
  if (digest !== options.stored) {
    const { config, layers } = parseManifest(bytes);
    if (config.size !== parts.config.length || layers.some((layer, at) => layer.digest !== parts.layers[at]?.digest))
      throw invalid(`invalid image: manifest ${digest} does not describe the image's blobs`);
    await verifyLayers(containerd, layers, parts.diffIds);
  }
  return { mediaType, digest, size: bytes.length };
}

/** Docker's media types for OCI layer types. zstd has none. */
const dockerTypes: Record<string, string> = {
  [mediaTypes.ociLayer]: mediaTypes.dockerLayer,
  [mediaTypes.ociLayerGzip]: mediaTypes.dockerLayerGzip,
};
const ociTypes = Object.fromEntries(Object.entries(dockerTypes).map(([oci, docker]) => [docker, oci]));

/** Builds a Docker manifest, or an OCI one if a layer requires it. The two sets of media types are never mixed. */
function manifestOf(parts: AssembledImage, forceOci = false): { bytes: Uint8Array; mediaType: string } {
  const oci = forceOci || parts.layers.some(({ mediaType }) => mediaType === mediaTypes.ociLayerZstd);
  const types = oci ? ociTypes : dockerTypes;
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
      mediaType: types[layer.mediaType] ?? layer.mediaType,
      size: layer.size,
      digest: layer.digest,
    })),
  };
  return { bytes: Buffer.from(JSON.stringify(document)), mediaType };
}

/** Writes an image's config, with a label that protects the unpacked root file system from the garbage collector. */
async function writeConfig(containerd: Containerd, parts: AssembledImage, lease: Lease): Promise<void> {
  const top = chainIds(parts.diffIds).at(-1);
  const labels = top === undefined ? {} : gcLabels.snapshot(top);
  await writeBytes(containerd, parts.config, { lease, labels });
}

/** Builds a single-layer image from a blob in the content store (`docker import`). */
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

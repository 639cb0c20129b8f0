/**
 * Checks that a manifest's blobs are the layers that its configuration lists. Unpacking does not show that, because it
 * skips a layer whose snapshot exists, and all names of an image ID share one manifest.
 */
import { createHash } from "node:crypto";
import { pipeline } from "node:stream/promises";
import { createGunzip, createZstdDecompress } from "node:zlib";
import { conflict, errnoOf, invalid } from "../../base/errors.ts";
import { type Containerd, withLease } from "../containerd/client.ts";
import { ifFound } from "../containerd/errors.ts";
import { type Descriptor, DIFF_ID_LABEL, readBlob, readBytes, recordDiffId } from "./content.ts";
import { parseConfig, parseManifest } from "./manifest.ts";
import { compressionIn, unpack } from "./unpack.ts";

const CHUNK_BYTES = 256 * 1024;

export async function verifyLayers(
  containerd: Containerd,
  layers: readonly Descriptor[],
  diffIds: readonly string[],
): Promise<void> {
  const blobs = await Promise.all(
    layers.map(({ digest }) => ifFound(containerd.content.info({ digest }, containerd.call()))),
  );
  let unpacked: string[] | undefined;
  for (const [index, layer] of layers.entries()) {
    const { digest, size } = layer;
    const info = blobs[index]?.info;
    if (!info) throw conflict(`layer ${digest} is missing: pull or load its image again`);
    if (Number(info.size) !== size) throw invalid(`invalid image: layer ${digest} has ${info.size} bytes, not ${size}`);
    const expected = diffIds[index];
    if (digest === expected || info.labels[DIFF_ID_LABEL] === expected) continue;
    const compression = await compressionIn(containerd, layer);
    let actual = compression === "none" ? digest : await hashDecompressed(containerd, digest, compression === "zstd");
    if (actual !== expected && compression === "zstd") {
      // Node reads only the first frame, and some builders write one for each file. containerd reads them all.
      unpacked ??= await withLease(containerd, (lease) => unpack(containerd, layers, lease));
      actual = unpacked[index];
    }
    if (actual === undefined || actual !== expected)
      throw invalid(`invalid image: blob ${digest} is not the layer ${expected} that the configuration lists`);
    await recordDiffId(containerd, digest, actual);
  }
}

/** Verifies stored images before their export. Earlier versions stored them unverified. */
export async function verifyManifests(containerd: Containerd, manifests: readonly { digest: string }[]): Promise<void> {
  for (const { digest } of manifests) {
    // A missing manifest is skipped here, because the push or save that follows reports it.
    const bytes = await readBytes(containerd, digest);
    if (!bytes) continue;
    const { config, layers } = parseManifest(bytes);
    const document = await readBytes(containerd, config.digest);
    // An index may also list artifacts, such as signatures, which have no root file system.
    const diffIds = document?.includes("diff_ids") ? parseConfig(document).rootfs.diff_ids : undefined;
    if (diffIds?.length === layers.length) await verifyLayers(containerd, layers, diffIds);
  }
}

/** Returns the digest of a blob's decompressed content, or undefined if the blob cannot be decompressed. */
async function hashDecompressed(containerd: Containerd, digest: string, isZstd: boolean): Promise<string | undefined> {
  const hash = createHash("sha256");
  const decompress = (isZstd ? createZstdDecompress : createGunzip)({ chunkSize: CHUNK_BYTES });
  try {
    await pipeline(readBlob(containerd, digest), decompress, async (chunks) => {
      for await (const chunk of chunks) hash.update(chunk);
    });
  } catch (error) {
    if (isZstd || errnoOf(error)?.startsWith("Z_")) return undefined;
    throw error;
  }
  return `sha256:${hash.digest("hex")}`;
}

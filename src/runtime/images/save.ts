/** `docker save`: an OCI layout that is also Docker's format, as Docker 25 and later write it. */

import type { Writable } from "node:stream";
import { pipeline } from "node:stream/promises";
import { type Pack, pack } from "tar-stream";
import { notFound } from "../../base/errors.ts";
import type { Containerd } from "../containerd/client.ts";
import { type Descriptor, readBlob, readBytes } from "./content.ts";
import { mediaTypes, parseManifest } from "./manifest.ts";
import type { StoredImage } from "./records.ts";
import { familiar } from "../../base/image-reference.ts";
import { membersOf } from "./multi-platform.ts";
import { verifyManifests } from "./verify-layers.ts";

/** An image, with its full name if it was requested by name. */
export interface Saved {
  readonly image: StoredImage;
  readonly name?: string;
  /** The digest of the index to save with it. */
  readonly index?: string | undefined;
}

export async function saveArchive(containerd: Containerd, requested: readonly Saved[], out: Writable): Promise<void> {
  // Verify the images before any output is written, while an error can still become the HTTP status.
  for (const { image, index } of requested) {
    const members = index === undefined ? [] : (await membersOf(containerd, index)).members;
    await verifyManifests(containerd, [{ digest: image.manifestDigest }, ...members]);
  }
  const tar = pack();
  const writing = pipeline(tar, out);
  // The client may disconnect before `writing` is awaited below, which must not cause an unhandled rejection.
  writing.catch(() => {});
  try {
    await writeAll(containerd, requested, tar);
    tar.finalize();
  } catch (error) {
    tar.destroy(error instanceof Error ? error : new Error(String(error)));
    await writing.catch(() => {});
    throw error;
  }
  await writing;
}

async function writeAll(containerd: Containerd, requested: readonly Saved[], tar: Pack): Promise<void> {
  const images = new Map<string, { image: StoredImage; names: string[]; index: string | undefined }>();
  for (const { image, name, index } of requested) {
    const entry = images.get(image.id) ?? { image, names: [], index };
    if (name !== undefined && !name.includes("@") && !entry.names.includes(name)) entry.names.push(name);
    images.set(image.id, entry);
  }
  const written = new Set<string>();
  const manifests: object[] = [];
  const docker: object[] = [];
  const write = async (blobs: readonly Descriptor[]) => {
    for (const blob of blobs) {
      if (written.has(blob.digest)) continue;
      written.add(blob.digest);
      await writeBlobEntry(containerd, blob, tar);
    }
  };
  for (const { image, names, index } of images.values()) {
    const { manifest, manifestDigest } = image;
    const bytes = await readBytes(containerd, manifestDigest);
    if (!bytes) throw notFound(`the manifest of ${image.id} is missing`);
    const mediaType = manifest.mediaType ?? mediaTypes.ociManifest;
    let descriptor = { mediaType, digest: manifestDigest, size: bytes.length };
    await write([...manifest.layers, manifest.config, descriptor]);
    if (index !== undefined) {
      const { bytes: whole, mediaType: indexType, members } = await membersOf(containerd, index);
      for (const member of members) {
        const document = await readBytes(containerd, member.digest);
        if (!document) throw notFound(`the manifest ${member.digest} is missing`);
        const { config, layers } = parseManifest(document);
        await write([...layers, config, member]);
      }
      descriptor = { mediaType: indexType, digest: index, size: whole.length };
      await write([descriptor]);
    }
    if (names.length === 0) manifests.push(descriptor);
    for (const name of names) {
      const tag = name.slice(name.lastIndexOf(":") + 1);
      const annotations = { "io.containerd.image.name": name, "org.opencontainers.image.ref.name": tag };
      manifests.push({ ...descriptor, annotations });
    }
    docker.push({
      Config: blobPath(image.id),
      RepoTags: names.length > 0 ? names.map(familiar) : null,
      Layers: manifest.layers.map((layer) => blobPath(layer.digest)),
    });
  }
  const json = (name: string, value: unknown) => tar.entry({ name, mode: 0o644 }, JSON.stringify(value));
  json("index.json", { schemaVersion: 2, mediaType: mediaTypes.ociIndex, manifests });
  json("manifest.json", docker);
  json("oci-layout", { imageLayoutVersion: "1.0.0" });
}

async function writeBlobEntry(containerd: Containerd, blob: Descriptor, tar: Pack): Promise<void> {
  const entry = tar.entry({ name: blobPath(blob.digest), size: blob.size, mode: 0o644 });
  await pipeline(readBlob(containerd, blob.digest), entry);
}

const blobPath = (digest: string): string => `blobs/${digest.replace(":", "/")}`;

/** Describes and reads local images for other nodes of a swarm. */
import { digestPattern, parseReference, repositoryOf } from "../../base/image-reference.ts";
import { formatPlatform, isCompatible, normalPlatform, type Platform } from "../../base/platform.ts";
import type { Containerd } from "../containerd/client.ts";
import type { ImageOffer, TaggedImage } from "../types.ts";
import { readBlob, readBytes } from "./content.ts";
import { parseManifest } from "./manifest.ts";
import { membersOf } from "./multi-platform.ts";
import type { Records, StoredImage } from "./records.ts";

interface Variant {
  readonly id: string;
  readonly platform: string;
  readonly manifest: string;
}

/** The images of an index whose manifests are present, without its attestations. */
async function variantsIn(containerd: Containerd, index: string): Promise<Variant[]> {
  const variants: Variant[] = [];
  for (const { digest, platform } of (await membersOf(containerd, index)).members) {
    const bytes = platform && platform.os !== "unknown" ? await readBytes(containerd, digest) : undefined;
    if (!platform || !bytes) continue;
    const id = parseManifest(bytes).config.digest;
    variants.push({ id, platform: formatPlatform(normalPlatform(platform)), manifest: digest });
  }
  return variants;
}

/** An image's repo digests in the repository of `name`. */
function digestsOf({ repoDigests }: StoredImage, name: string): string[] {
  const prefix = `${repositoryOf(parseReference(name))}@`;
  return repoDigests.filter((one) => one.startsWith(prefix));
}

export async function taggedImage(
  containerd: Containerd,
  records: Records,
  name: string,
): Promise<TaggedImage | undefined> {
  const image = (await records.list()).find(({ references }) => references.includes(name));
  if (!image) return undefined;
  const index = image.indexes[name];
  const others = (index === undefined ? [] : await variantsIn(containerd, index)).filter(({ id }) => id !== image.id);
  const isFetched = (one: string) => image.fetched?.includes(one) ?? false;
  return {
    variants: [
      { id: image.id, platform: formatPlatform(normalPlatform(image)) },
      ...others.map(({ id, platform }) => ({ id, platform })),
    ],
    taggedMs: (await records.taggedMs(name, image.id)) ?? (Date.parse(image.created) || 0),
    // An image that was fetched from another node also has a repo digest, which no registry knows.
    fromRegistry: isFetched(name) || digestsOf(image, name).some((one) => !isFetched(one)),
  };
}

/** The manifest of an image id. It may belong to another platform of a multi-platform image. */
async function manifestOf(containerd: Containerd, all: readonly StoredImage[], id: string) {
  const image = all.find((one) => one.id === id);
  if (image) return image.manifestDigest;
  for (const index of new Set(all.flatMap(({ indexes }) => Object.values(indexes)))) {
    const variant = (await variantsIn(containerd, index)).find((one) => one.id === id);
    if (variant) return variant.manifest;
  }
  return undefined;
}

export async function offerImage(
  containerd: Containerd,
  records: Records,
  reference: string,
  platform: Platform,
): Promise<ImageOffer | undefined> {
  const all = await records.list();
  if (digestPattern.test(reference)) {
    const manifest = await manifestOf(containerd, all, reference);
    return manifest === undefined ? undefined : await offerOf(containerd, records, manifest, manifest);
  }
  const image = all.find(({ references, repoDigests }) => [...references, ...repoDigests].includes(reference));
  if (!image || !isCompatible(platform, normalPlatform(image))) return undefined;
  for (const name of reference.includes("@") ? [reference] : digestsOf(image, reference)) {
    const manifest = (await records.get(name))?.target.digest;
    const offer = manifest && (await offerOf(containerd, records, name.slice(name.indexOf("@") + 1), manifest));
    if (offer) return offer;
  }
  return undefined;
}

async function offerOf(
  containerd: Containerd,
  records: Records,
  top: string,
  manifest: string,
): Promise<ImageOffer | undefined> {
  const [topBytes, manifestBytes] = await Promise.all([readBytes(containerd, top), readBytes(containerd, manifest)]);
  if (!topBytes || !manifestBytes) return undefined;
  const { config, layers } = parseManifest(manifestBytes);
  const hold = records.holds.take([top, manifest]);
  const blobs = [config, ...layers].map(({ digest, size }) => [digest, size] as const);
  return {
    top,
    sizes: new Map([[top, topBytes.length], [manifest, manifestBytes.length], ...blobs]),
    read: (digest, offset) => readBlob(containerd, digest, undefined, offset),
    [Symbol.asyncDispose]: () => hold[Symbol.asyncDispose](),
  };
}

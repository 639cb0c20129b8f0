/** Describes and reads local images for other nodes of a swarm. */
import { digestPattern, parseReference, repositoryOf } from "../../base/image-reference.ts";
import {
  bestCompatible,
  formatPlatform,
  isCompatible,
  normalPlatform,
  type Platform,
  parsePlatform,
} from "../../base/platform.ts";
import type { Containerd } from "../containerd/client.ts";
import type { ImageOffer, TaggedImage } from "../types.ts";
import { knownCompressed } from "./compressed-layers.ts";
import { readBlob, readBytes } from "./content.ts";
import { parseLimitedJson } from "../../base/budget.ts";
import { type GzipMethod, gzipped } from "./gzip.ts";
import { parseIndex, parseManifest } from "./manifest.ts";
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
  return repoDigests.filter((reference) => reference.startsWith(prefix));
}

const named = (all: readonly StoredImage[], name: string): StoredImage | undefined =>
  all.find(({ references, repoDigests }) => references.includes(name) || repoDigests.includes(name));

const digestIn = (name: string): string => name.slice(name.indexOf("@") + 1);

/** The Linux platforms that a pulled document lists: none if it is not stored, and undefined if it is not an index. */
async function listedPlatforms(containerd: Containerd, digest: string): Promise<string[] | undefined> {
  const bytes = await readBytes(containerd, digest);
  if (!bytes) return [];
  if (!(parseLimitedJson(bytes) as { manifests?: unknown }).manifests) return undefined;
  const platforms = parseIndex(bytes).manifests.map(({ platform }) => normalPlatform(platform ?? {}));
  return platforms.filter(({ os, architecture }) => os === "linux" && architecture).map(formatPlatform);
}

export async function taggedImage(
  containerd: Containerd,
  records: Records,
  name: string,
): Promise<TaggedImage | undefined> {
  const image = named(await records.list(), name);
  if (!image) return undefined;
  const index = image.indexes[name];
  const others = (index === undefined ? [] : await variantsIn(containerd, index)).filter(({ id }) => id !== image.id);
  const isFetched = (reference: string) => image.fetched?.includes(reference) ?? false;
  // An image that was fetched from another node also has a repo digest, which no registry knows.
  const published = digestsOf(image, name).filter((reference) => isFetched(name) || !isFetched(reference));
  const dated = await Promise.all(
    published.map(async (reference) => ({
      digest: digestIn(reference),
      at: (await records.taggedMs(reference, image.id)) ?? 0,
    })),
  );
  const variants = [
    { id: image.id, platform: formatPlatform(normalPlatform(image)) },
    ...others.map(({ id, platform }) => ({ id, platform })),
  ];
  const listed = name.includes("@") ? await listedPlatforms(containerd, digestIn(name)) : undefined;
  return {
    variants,
    platforms: listed ?? variants.map(({ platform }) => platform),
    taggedMs: (await records.taggedMs(name, image.id)) ?? (Date.parse(image.created) || 0),
    fromRegistry: isFetched(name) || published.length > 0,
    digests: dated.sort((a, b) => b.at - a.at).map(({ digest }) => digest),
  };
}

/** The manifest of an image id. It may belong to another platform of a multi-platform image. */
async function manifestOf(containerd: Containerd, all: readonly StoredImage[], id: string) {
  const image = all.find((candidate) => candidate.id === id);
  if (image) return image.manifestDigest;
  for (const index of new Set(all.flatMap(({ indexes }) => Object.values(indexes)))) {
    const variant = (await variantsIn(containerd, index)).find((candidate) => candidate.id === id);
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
    return manifest === undefined ? undefined : await offerOf(containerd, records, manifest, manifest, manifest);
  }
  const image = named(all, reference);
  if (!image) return undefined;
  for (const name of reference.includes("@") ? [reference] : digestsOf(image, reference)) {
    const top = digestIn(name);
    const variant = await variantFor(containerd, image, top, platform);
    if (!variant) continue;
    const stored =
      variant.id === image.id
        ? (await records.get(name))?.target.digest
        : await manifestOf(containerd, all, variant.id);
    const offer = stored && (await offerOf(containerd, records, top, variant.manifest, stored));
    if (offer) return offer;
  }
  return undefined;
}

/** The image that a node of `platform` takes from the document `top`. */
async function variantFor(containerd: Containerd, image: StoredImage, top: string, platform: Platform) {
  const bytes = await readBytes(containerd, top);
  if (!bytes) return undefined;
  const isIndex = "manifests" in JSON.parse(bytes.toString("utf8"));
  const variants = isIndex ? await variantsIn(containerd, top) : [];
  const listed = bestCompatible(platform, variants, (variant) => parsePlatform(variant.platform));
  if (listed || !isCompatible(platform, normalPlatform(image))) return listed;
  return { id: image.id, manifest: isIndex ? image.manifestDigest : top };
}

/**
 * Builds the offer of an image. `top` is the manifest or index that the receiver reads first, `manifest` lists the
 * layers that it downloads, and `stored` lists the layers as this node stores them. The last two differ if a push
 * compressed the layers. Such layers are compressed again for the transfer, which gives the same bytes.
 */
async function offerOf(
  containerd: Containerd,
  records: Records,
  top: string,
  manifest: string,
  stored: string,
): Promise<ImageOffer | undefined> {
  const documents = [top, manifest, stored];
  const [topBytes, manifestBytes, storedBytes] = await Promise.all(
    documents.map((document) => readBytes(containerd, document)),
  );
  if (!topBytes || !manifestBytes || !storedBytes) return undefined;
  const { config, layers } = parseManifest(manifestBytes);
  const uncompressed = new Map<string, { readonly digest: string; readonly method: GzipMethod }>();
  for (const layer of stored === manifest ? [] : parseManifest(storedBytes).layers) {
    const compressed = await knownCompressed(containerd, layer);
    if (compressed) uncompressed.set(compressed.descriptor.digest, { digest: layer.digest, method: compressed.method });
  }
  const hold = records.holds.take(documents);
  const blobs = [config, ...layers].map(({ digest, size }) => [digest, size] as const);
  return {
    top,
    sizes: new Map([[top, topBytes.length], [manifest, manifestBytes.length], ...blobs]),
    read(digest, offset) {
      const source = uncompressed.get(digest);
      return source
        ? skipping(offset, gzipped(readBlob(containerd, source.digest), source.method))
        : readBlob(containerd, digest, undefined, offset);
    },
    [Symbol.asyncDispose]: () => hold[Symbol.asyncDispose](),
  };
}

async function* skipping(bytes: number, chunks: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
  let left = bytes;
  for await (const chunk of chunks) {
    if (chunk.length > left) yield chunk.subarray(left);
    left = Math.max(0, left - chunk.length);
  }
}

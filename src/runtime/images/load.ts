/**
 * `docker load` for Docker archives (manifest.json) and OCI layouts (index.json), compressed or not. Entries may come
 * in any order, so layers are streamed into the content store, and unused ones are left to the garbage collector. Paths
 * are only lookup keys and are never written to.
 */
import type { Readable } from "node:stream";
import * as z from "zod";
import { invalid, notFound } from "../../base/errors.ts";
import { bestFor, formatPlatform, hostPlatform, normalPlatform, type Platform, runsOn } from "../../base/platform.ts";
import { type Containerd, type Lease, withLease } from "../containerd/client.ts";
import type { Progress } from "../types.ts";
import { type ArchiveEntry, openArchive } from "./archive.ts";
import { type OriginalManifest, storeImage } from "./assemble.ts";
import { type Descriptor, gcLabels, sha256 } from "./content.ts";
import { indexFor } from "./index-subset.ts";
import { type Manifest, mediaTypes, parseConfig, parseIncomingIndex, parseManifest } from "./manifest.ts";
import type { Records } from "./records.ts";
import { normalise, parseReference } from "../../base/image-reference.ts";
import { storeIndex } from "./multi-platform.ts";
import type { Compression } from "./sniff.ts";
import { compressionIn, unpack } from "./unpack.ts";
import { writeBlob, writeBytes } from "./write.ts";
import { InputBudget, parseLimitedJson } from "../../base/budget.ts";

interface Blob {
  readonly digest: string;
  readonly size: number;
  readonly compression: Compression;
}

/** The entries of an archive that has been read, by their paths. */
interface Contents {
  readonly documents: Map<string, Buffer>;
  readonly blobs: Map<string, Blob>;
  readonly links: Map<string, string>;
}

const MAX_DOCUMENT = 4 * 1024 * 1024;
const MAX_DOCUMENTS = 64 * 1024 * 1024;

const dockerManifests = z.array(
  z.object({ Config: z.string(), RepoTags: z.array(z.string()).nullish(), Layers: z.array(z.string()).nullish() }),
);

/**
 * Returns the full names of the loaded images, or ids for untagged ones. `platforms` selects from multi-platform
 * images.
 */
export async function loadArchive(
  containerd: Containerd,
  records: Records,
  archive: Readable,
  onProgress: (progress: Progress) => void,
  platforms: readonly Platform[] = [],
): Promise<string[]> {
  return await withLease(containerd, async (lease) => {
    const contents = await readContents(containerd, archive, lease, onProgress);
    const importer = new Importer(containerd, records, contents, lease, platforms);
    const docker = contents.documents.get("manifest.json");
    const index = contents.documents.get("index.json");
    // Docker's format can describe only one platform.
    if (docker && !(index && (platforms.length > 0 || importer.hasSeveral(index))))
      return await importer.docker(docker);
    if (index) return await importer.oci(index);
    throw invalid("invalid archive: neither manifest.json nor index.json in it");
  });
}

async function readContents(
  containerd: Containerd,
  archive: Readable,
  lease: Lease,
  onProgress: (progress: Progress) => void,
): Promise<Contents> {
  const contents: Contents = { documents: new Map(), blobs: new Map(), links: new Map() };
  const budget = new InputBudget(MAX_DOCUMENTS, "invalid archive: too many documents");
  for await (const entry of openArchive(archive)) {
    if (entry.link !== undefined) {
      contents.links.set(entry.path, entry.link);
      continue;
    }
    if (entry.size <= MAX_DOCUMENT) {
      const bytes = await entry.bytes();
      if (isDocument(bytes)) {
        budget.spend(bytes.length);
        contents.documents.set(entry.path, bytes);
        continue;
      }
      contents.blobs.set(entry.path, await store(containerd, entry, [bytes], lease, onProgress));
    } else contents.blobs.set(entry.path, await store(containerd, entry, entry.stream, lease, onProgress));
  }
  return contents;
}

function isDocument(bytes: Buffer): boolean {
  if (bytes[0] !== 0x7b && bytes[0] !== 0x5b) return false;
  try {
    JSON.parse(bytes.toString("utf8"));
    return true;
  } catch {
    return false;
  }
}

async function store(
  containerd: Containerd,
  entry: ArchiveEntry,
  source: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
  lease: Lease,
  onProgress: (progress: Progress) => void,
): Promise<Blob> {
  const named = /^blobs\/sha256\/([a-f0-9]{64})$/.exec(entry.path)?.[1];
  const id = (named ?? entry.path).slice(0, 12);
  const { digest, size } = await writeBlob(containerd, source, {
    lease,
    named: named && `sha256:${named}`,
    onBytes: (current) => onProgress({ status: "Loading layer", id, progressDetail: { current, total: entry.size } }),
  });
  if (named !== undefined && digest !== `sha256:${named}`) {
    throw invalid(`invalid archive: the content of ${entry.path} is ${digest}`);
  }
  return { digest, size, compression: await compressionIn(containerd, { digest, size }) };
}

class Importer {
  readonly #containerd: Containerd;
  readonly #records: Records;
  readonly #contents: Contents;
  readonly #lease: Lease;
  /** Limits the total size of the manifests that are parsed, because indexes can list one large manifest many times. */
  readonly #references = new InputBudget(
    MAX_DOCUMENTS,
    "invalid archive: the manifests that its indexes refer to are too large",
  );
  /** The requested platforms, with this host's first; empty for all. */
  readonly #platforms: readonly Platform[];

  constructor(
    containerd: Containerd,
    records: Records,
    contents: Contents,
    lease: Lease,
    platforms: readonly Platform[],
  ) {
    this.#containerd = containerd;
    this.#records = records;
    this.#contents = contents;
    this.#lease = lease;
    const rank = (platform: Platform) => (runsOn(hostPlatform(), platform) ? 0 : 1);
    this.#platforms = platforms.toSorted((a, b) => rank(a) - rank(b));
  }

  async docker(manifest: Buffer): Promise<string[]> {
    const parsed = dockerManifests.safeParse(parseLimitedJson(manifest));
    if (!parsed.success) throw invalid("invalid manifest.json");
    const loaded: string[] = [];
    for (const { Config, RepoTags, Layers } of parsed.data) {
      const config = this.#document(Config);
      const layers = (Layers ?? []).map((path) => this.#layer(path, dockerLayerTypes));
      loaded.push(...(await this.#keep(config, layers, (RepoTags ?? []).map(tagged))));
    }
    return loaded;
  }

  /** Whether the archive contains a complete multi-platform image. */
  hasSeveral(index: Buffer): boolean {
    return parseIncomingIndex(index).manifests.some(({ digest }) => this.#members(digest) !== undefined);
  }

  /** The manifests of an index, if the archive contains every blob that they reference. */
  #members(digest: string): readonly OriginalManifest[] | undefined {
    const { documents, blobs } = this.#contents;
    const bytes = documents.get(blobPath(digest));
    this.#references.spend(bytes?.length ?? 0);
    if (!bytes || !("manifests" in JSON.parse(bytes.toString("utf8")))) return undefined;
    const members: OriginalManifest[] = [];
    for (const { digest: member, mediaType } of parseIncomingIndex(this.#requested(bytes)).manifests) {
      const manifest = documents.get(blobPath(member));
      if (!manifest) return undefined;
      this.#references.spend(manifest.length);
      const { config, layers } = parseManifest(manifest);
      const paths = [config, ...layers].map((blob) => blobPath(blob.digest));
      if (!paths.every((path) => documents.has(path) || blobs.has(path))) return undefined;
      members.push({ bytes: manifest, mediaType });
    }
    return members;
  }

  #requested(index: Buffer): Buffer {
    return this.#platforms.length > 0 ? indexFor(index, this.#platforms) : index;
  }

  /** Puts an index, or its requested platforms, into the content store. */
  async #keepAll(digest: string): Promise<string | undefined> {
    const members = this.#platforms.length === 1 ? undefined : this.#members(digest);
    if (!members) return undefined;
    for (const { bytes } of members) {
      const { config, layers } = parseManifest(bytes);
      for (const { digest: blob } of [config, ...layers]) {
        const document = this.#contents.documents.get(blobPath(blob));
        if (document) await writeBytes(this.#containerd, document, { lease: this.#lease, expected: blob });
      }
      const labels = gcLabels.manifest(
        config.digest,
        layers.map((layer) => layer.digest),
      );
      await writeBytes(this.#containerd, bytes, { lease: this.#lease, labels });
    }
    return (await storeIndex(this.#containerd, this.#requested(this.#document(blobPath(digest))), this.#lease)).digest;
  }

  async oci(index: Buffer): Promise<string[]> {
    const loaded: string[] = [];
    for (const entry of parseIncomingIndex(index).manifests) {
      const { bytes, manifest } = this.#manifestFor(entry.digest);
      const config = this.#document(blobPath(manifest.config.digest));
      if (sha256(config) !== manifest.config.digest) throw invalid("invalid archive: configuration has another digest");
      const layers = manifest.layers.map((layer) => this.#layer(blobPath(layer.digest), ociLayerTypes));
      const annotations = entry.annotations ?? {};
      const name = annotations["io.containerd.image.name"] ?? annotations["org.opencontainers.image.ref.name"];
      // A bare tag names no repository.
      const claimed = name !== undefined && /[/:]/.test(name) ? [normalise(name)] : [];
      // Even a pull trusts a stored name with a digest, so drop a name whose digest does not match this image.
      const digests = [undefined, entry.digest, sha256(bytes)];
      const names = claimed.filter((full) => digests.includes(parseReference(full).digest));
      const original = { bytes, mediaType: manifest.mediaType ?? mediaTypes.ociManifest };
      loaded.push(...(await this.#keep(config, layers, names, original, await this.#keepAll(entry.digest))));
    }
    return loaded;
  }

  /** Resolves a digest to a manifest. For an index, selects the requested platform, else this host's, else the first. */
  #manifestFor(digest: string): { bytes: Buffer; manifest: Manifest } {
    const bytes = this.#document(blobPath(digest));
    if (sha256(bytes) !== digest) throw invalid(`invalid archive: manifest ${digest} has another digest`);
    const document = JSON.parse(bytes.toString("utf8")) as { manifests?: unknown };
    if (!document.manifests) return { bytes, manifest: parseManifest(bytes) };
    const wanted = this.#platforms.length > 0 ? this.#platforms : [hostPlatform()];
    const here = parseIncomingIndex(bytes).manifests.filter((descriptor) =>
      this.#contents.documents.has(blobPath(descriptor.digest)),
    );
    const fallback = this.#platforms.length > 0 ? undefined : here.find(({ platform }) => platform?.os !== "unknown");
    const [chosen = fallback] = wanted.flatMap(
      (wantedPlatform) =>
        bestFor(wantedPlatform, here, ({ platform }) => (platform ? normalPlatform(platform) : wantedPlatform)) ?? [],
    );
    if (!chosen) throw notFound(`no image for ${wanted.map(formatPlatform).join(", ")} in the archive`);
    return this.#manifestFor(chosen.digest);
  }

  async #keep(
    config: Buffer,
    layers: readonly Descriptor[],
    names: readonly string[],
    original?: OriginalManifest,
    index?: string,
  ): Promise<string[]> {
    const document = parseConfig(config);
    const { os, rootfs } = document;
    const requested = this.#platforms;
    if (requested.length > 0 && !requested.some((platform) => runsOn(platform, normalPlatform(document)))) {
      const actual = formatPlatform(normalPlatform(document));
      throw notFound(
        `no image for ${requested.map(formatPlatform).join(", ")} in the archive: ${names[0] ?? "it"} is for ${actual}`,
      );
    }
    if (os !== "" && os !== "linux") throw invalid(`cannot load ${os} image on linux`);
    const diffIds = rootfs.diff_ids ?? [];
    await unpack(this.#containerd, layers, this.#lease, { diffIds });
    const parts = { config, configDigest: sha256(config), layers, diffIds };
    const id = await storeImage(this.#containerd, this.#records, parts, names, this.#lease, original, index);
    return names.length > 0 ? [...names] : [id];
  }

  #document(path: string): Buffer {
    const found = this.#contents.documents.get(this.#resolve(path));
    if (!found) throw invalid(`invalid archive: ${path} is missing`);
    return found;
  }

  #layer(path: string, types: LayerTypes): Descriptor {
    const blob = this.#contents.blobs.get(this.#resolve(path));
    if (!blob) throw invalid(`invalid archive: layer ${path} is missing`);
    const mediaType = types[blob.compression];
    if (!mediaType) throw invalid(`layer ${path}: ${blob.compression} compression is not supported`);
    return { mediaType, digest: blob.digest, size: blob.size };
  }

  /** Older Docker versions write a shared layer once and link to it from other images. */
  #resolve(path: string): string {
    let at = cleanPath(path);
    for (let depth = 0; depth < 10; depth++) {
      const link = this.#contents.links.get(at);
      if (link === undefined) return at;
      at = link;
    }
    throw invalid(`invalid archive: ${path} links to itself`);
  }
}

/** Validates and normalizes a `RepoTags` entry, which must have a tag. */
function tagged(name: string): string {
  const { tag, digest } = parseReference(name);
  if (tag === undefined || digest !== undefined) throw invalid(`invalid tag ${JSON.stringify(name)}`);
  return normalise(name);
}

type LayerTypes = Partial<Record<Compression, string>>;
const dockerLayerTypes: LayerTypes = {
  none: mediaTypes.dockerLayer,
  gzip: mediaTypes.dockerLayerGzip,
  zstd: mediaTypes.ociLayerZstd,
};
const ociLayerTypes: LayerTypes = {
  none: mediaTypes.ociLayer,
  gzip: mediaTypes.ociLayerGzip,
  zstd: mediaTypes.ociLayerZstd,
};

const blobPath = (digest: string): string => `blobs/${digest.replace(":", "/")}`;
const cleanPath = (path: string): string => path.replace(/^(\.?\/)+/, "");

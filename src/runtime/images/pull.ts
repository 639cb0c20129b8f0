/** `docker pull`: manifest, configuration and layers from a registry, each checked against its digest. */
import type { Semaphore } from "../../base/async.ts";
import { memoize } from "../../base/collections/memo.ts";
import { invalid, messageOf } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import { formatPlatform, hostPlatform, normalPlatform, parsePlatform } from "../../base/platform.ts";
import { systemClock } from "../../base/time/clock.ts";
import { type Containerd, type Lease, withLease } from "../containerd/client.ts";
import { ifFound } from "../containerd/errors.ts";
import { type FetchedManifest, RegistryClient } from "../registry/client.ts";
import type { RegistryRules } from "../registry/registry-config.ts";
import type { BlobSource, Progress, RegistryAuth } from "../types.ts";
import { type AssembledImage, storeImage, storeManifest } from "./assemble.ts";
import { hasChain } from "./chains.ts";
import { takeUncompressed, withOthers } from "./compressed-layers.ts";
import { type Descriptor, MAX_STORED_DOCUMENT, readBytes, SOURCE_LABEL, sha256 } from "./content.ts";
import { choose } from "./remote-content.ts";
import { chainIds, type ManifestDescriptor, parseConfig, parseManifest } from "./manifest.ts";
import type { Records } from "./records.ts";
import { familiar, fullName, type Reference, repositoryOf } from "../../base/image-reference.ts";
import { SharedDownloads } from "./shared-downloads.ts";
import { unpack } from "./unpack.ts";
import { writeBlob, writeBytes } from "./write.ts";
import { parseLimitedJson, readLimited } from "../../base/budget.ts";

export interface PullOptions {
  readonly auth?: RegistryAuth;
  readonly platform?: string;
  readonly onProgress?: (progress: Progress) => void;
  readonly signal?: AbortSignal;
  readonly rules?: RegistryRules;
  readonly log?: Logger;
  /** Retry if the registry is unavailable for a few seconds. */
  readonly patient?: boolean;
  /** Do not tag the image. */
  readonly unnamed?: boolean;
  /** Name the image only by its digest. */
  readonly keepsTag?: boolean;
  /** See `Image.fetched`. */
  readonly forTask?: boolean;
  /** Limits concurrent layer downloads across all pulls. */
  readonly slots?: Semaphore;
  readonly attempts?: number;
}

/** Returns the image's id. */
export function pullImage(
  containerd: Containerd,
  records: Records,
  reference: Reference,
  options: PullOptions,
): Promise<string> {
  // After a failure, the whole pull is repeated at the next endpoint, because a mirror may have only part of an image.
  return tryEndpoints(reference, options, (client) => pullFrom(client, containerd, records, reference, options));
}

async function pullFrom(
  client: RegistryClient,
  containerd: Containerd,
  records: Records,
  reference: Reference,
  options: PullOptions,
): Promise<string> {
  const report = options.onProgress ?? (() => {});
  const tag = tagOf(reference);
  const name = fullName(reference);
  const before = await records.get(name);
  const isOfRepository = (repoDigest: string) => repoDigest.startsWith(`${repositoryOf(reference)}@`);
  const mayBeStored =
    before || (options.keepsTag && (await records.list()).some(({ repoDigests }) => repoDigests.some(isOfRepository)));
  const current = mayBeStored ? await client.digestOf(tag) : undefined;
  const kept = current && (await storedManifest(containerd, records, `${repositoryOf(reference)}@${current}`, options));
  const top = kept || (await client.manifest(tag));
  const digest = kept ? current : top.digest;
  // No progress is sent earlier, so that errors up to here become the HTTP status of the response.
  report({ status: `Pulling from ${reference.path}`, id: tag });
  if ((parseLimitedJson(top.bytes) as { schemaVersion?: unknown }).schemaVersion === 1) {
    throw invalid("image manifests of schema 1 are not supported any more");
  }
  // The repo digest is that of the tag's target, which may be an index.
  const names = options.unnamed
    ? []
    : [...new Set([...(options.keepsTag ? [] : [name]), `${repositoryOf(reference)}@${digest}`])];
  const id = await takeImage(containerd, records, client, top, names, options);
  report({ status: `Digest: ${digest}` });
  const known = before?.id === id ? "Image is up to date" : "Downloaded newer image";
  report({ status: `Status: ${known} for ${familiar(name)}` });
  return id;
}

/** Returns the stored manifest for a repo digest, unless the stored image is for another platform. */
async function storedManifest(
  containerd: Containerd,
  records: Records,
  name: string,
  { platform }: PullOptions,
): Promise<FetchedManifest | undefined> {
  const record = await records.get(name);
  const config = record && (await readBytes(containerd, record.id));
  if (!record || !config) return undefined;
  const wanted = platform ? parsePlatform(platform) : hostPlatform();
  if (formatPlatform(normalPlatform(parseConfig(config))) !== formatPlatform(wanted)) return undefined;
  const bytes = await readBytes(containerd, record.target.digest);
  return bytes && { ...record.target, bytes };
}

/** Downloads and stores an image from `source`. `top` is its manifest, or an index that lists it. */
export async function takeImage(
  containerd: Containerd,
  records: Records,
  source: BlobSource,
  top: FetchedManifest,
  names: readonly string[],
  options: Pick<PullOptions, "platform" | "onProgress" | "signal" | "slots" | "forTask">,
): Promise<string> {
  const fetched = await chooseImage(source, top, options.platform);
  return await withLease(containerd, async (lease) => {
    const isKnown = async (id: string) => (await records.get(id)) !== undefined;
    // The image is then stored as after its push. The repo digest retains the pulled manifest, and a push must give the same bytes.
    const usesUncompressed =
      fetched === top && names.some((name) => name.endsWith(`@${top.digest}`)) && isCompactJson(top.bytes);
    const parts = await fetchParts(containerd, source, fetched, lease, { ...options, isKnown, usesUncompressed });
    const bytes = withOthers(fetched.bytes, "layers", parts.uncompressed);
    if (bytes !== top.bytes && names.length > 0) await writeBytes(containerd, top.bytes, { lease });
    const stored = { ...fetched, bytes };
    return await storeImage(containerd, records, parts, names, lease, stored, undefined, options.forTask);
  });
}

const isCompactJson = (bytes: Buffer): boolean => JSON.stringify(parseLimitedJson(bytes)) === bytes.toString("utf8");

/** Pulls an image without recording it, so that only `lease` retains it. Returns its manifest. */
export function pullUnrecorded(
  containerd: Containerd,
  reference: Reference,
  lease: Lease,
  options: PullOptions,
): Promise<Descriptor> {
  return tryEndpoints(reference, options, async (client) => {
    const fetched = await chooseImage(client, await client.manifest(tagOf(reference)), options.platform);
    const layerLabels = { [SOURCE_LABEL]: repositoryOf(reference) };
    const parts = await fetchParts(containerd, client, fetched, lease, { ...options, layerLabels });
    return await storeManifest(containerd, parts, lease, fetched);
  });
}

async function chooseImage(source: BlobSource, top: FetchedManifest, platform?: string): Promise<FetchedManifest> {
  const fetched = await choose(source, top, platform);
  if (parseManifest(fetched.bytes).config.size > MAX_STORED_DOCUMENT)
    throw invalid("the image's configuration is too large");
  return fetched;
}

interface FetchOptions extends Pick<PullOptions, "onProgress" | "signal" | "slots"> {
  /** Whether the image with this ID is already complete. */
  readonly isKnown?: (id: string) => Promise<boolean>;
  readonly layerLabels?: Record<string, string>;
  /** Do not download a layer that this host has pushed and still stores uncompressed. */
  readonly usesUncompressed?: boolean;
}

interface FetchedParts extends AssembledImage {
  /** The stored layers that replace those of the manifest, by their digests there. */
  readonly uncompressed: ReadonlyMap<string, Descriptor>;
}

/** Downloads a manifest's configuration and layers, and unpacks the layers. */
async function fetchParts(
  containerd: Containerd,
  source: BlobSource,
  fetched: FetchedManifest,
  lease: Lease,
  options: FetchOptions,
): Promise<FetchedParts> {
  const report = options.onProgress ?? (() => {});
  const manifest = parseManifest(fetched.bytes);
  const over = new AbortController();
  const signal = options.signal ? AbortSignal.any([options.signal, over.signal]) : over.signal;
  const shared = { source, containerd, lease, say: report, signal };
  const config =
    (await readBytes(containerd, manifest.config.digest)) ?? (await fetchConfig(source, manifest.config, signal));
  const diffIds = parseConfig(config).rootfs.diff_ids ?? [];
  const uncompressed = new Map<string, Descriptor>();
  for (const [index, layer] of options.usesUncompressed ? manifest.layers.entries() : []) {
    const stored = await takeUncompressed(containerd, layer, diffIds[index] ?? layer.digest, lease);
    if (stored) uncompressed.set(layer.digest, stored);
  }
  const layers = manifest.layers.map((layer) => uncompressed.get(layer.digest) ?? layer);
  const here = await layersHere(containerd, layers, diffIds);
  const known = await options.isKnown?.(manifest.config.digest);
  // Docker reports no layer progress for an image that is already complete.
  const reportLayer = (layer: ManifestDescriptor, status: string) => known || report({ status, id: short(layer) });
  for (const layer of layers) reportLayer(layer, here.has(layer) ? "Already exists" : "Pulling fs layer");
  const fetch = (layer: ManifestDescriptor) => fetchBlob(shared, layer, options.layerLabels);
  const downloads = layers.map(async (layer) => {
    await (options.slots ? options.slots.run(() => fetch(layer)) : fetch(layer));
    if (!here.has(layer)) reportLayer(layer, "Download complete");
  });
  const all = Promise.all(downloads);
  // A failed download is reported by `unpack`, when it waits for the next layer.
  all.catch(() => {});
  await unpack(containerd, layers, lease, {
    diffIds,
    arrived: (index) => Promise.race([all, downloads[index]]),
    onLayer: (layer, done) => {
      if (!here.has(layer)) reportLayer(layer, done ? "Pull complete" : "Extracting");
    },
  }).finally(() => over.abort());
  return { config, configDigest: manifest.config.digest, layers, diffIds, uncompressed };
}

/** The configuration stays in memory until the image is stored, so that it delays the layers by no write to disk. */
async function fetchConfig(
  source: BlobSource,
  { digest, size }: ManifestDescriptor,
  signal: AbortSignal,
): Promise<Buffer> {
  const config = await readLimited(
    source.blob(digest, size, { signal }),
    size,
    `blob ${digest} is larger than its descriptor says`,
  );
  if (sha256(config) !== digest) throw invalid(`filesystem layer verification failed for digest ${digest}`);
  return config;
}

const tagOf = ({ digest, tag }: Reference): string => digest ?? tag ?? "latest";

/** Returns the digest that a tag has in its registry, if possible without downloading the manifest. */
export function resolveTag(reference: Reference, options: PullOptions): Promise<string> {
  const tag = tagOf(reference);
  return tryEndpoints(
    reference,
    options,
    async (client) => (await client.digestOf(tag)) ?? (await client.manifest(tag)).digest,
  );
}

/** Fetches the manifest of a tag, and returns it with the client of the endpoint that served it. */
export function reach(reference: Reference, tag: string, options: PullOptions) {
  return tryEndpoints(reference, options, async (client) => ({ client, top: await client.manifest(tag) }));
}

export function tagsOf(reference: Reference, options: PullOptions): Promise<string[]> {
  return tryEndpoints(reference, options, (client) => client.tags());
}

/** Runs `job` on each mirror of Docker Hub, without credentials, until it succeeds; finally on the image's own registry. */
async function tryEndpoints<T>(
  reference: Reference,
  { attempts, auth, log, patient = false, rules, signal }: PullOptions,
  job: (client: RegistryClient) => Promise<T>,
): Promise<T> {
  const common = { rules, ...(signal && { signal }), ...(attempts && { attempts }) };
  for (const mirror of reference.domain === "docker.io" ? (rules?.mirrors ?? []) : []) {
    try {
      const client = new RegistryClient(reference, { ...common, mirror });
      await client.connect();
      return await job(client);
    } catch (error) {
      signal?.throwIfAborted();
      log?.warn("failed to fetch an image from a mirror; trying the next endpoint", {
        mirror,
        image: reference.path,
        error: messageOf(error),
      });
    }
  }
  const client = new RegistryClient(reference, { ...common, patient, ...(auth && { auth }) });
  await client.connect();
  return await job(client);
}

interface Shared {
  readonly source: BlobSource;
  readonly containerd: Containerd;
  readonly lease: Lease;
  readonly say: (progress: Progress) => void;
  readonly signal: AbortSignal;
}

/** The layers that are already present, both as blobs and as snapshots. */
async function layersHere(
  containerd: Containerd,
  layers: readonly ManifestDescriptor[],
  diffIds: readonly string[],
): Promise<ReadonlySet<ManifestDescriptor>> {
  const call = containerd.call();
  const here = new Set<ManifestDescriptor>();
  for (const [index, key] of chainIds(diffIds).entries()) {
    const layer = layers[index];
    if (!layer || !(await hasChain(containerd, key))) break;
    if (await ifFound(containerd.content.info({ digest: layer.digest }, call))) here.add(layer);
  }
  return here;
}

const downloadsInto = memoize((_containerd: Containerd) => new SharedDownloads(systemClock));

async function fetchBlob(shared: Shared, blob: ManifestDescriptor, labels: Record<string, string> = {}): Promise<void> {
  const { source, containerd, lease, say: report, signal } = shared;
  signal.throwIfAborted();
  let reported = 0;
  const onRetry = (delayMs: number) => {
    const seconds = Math.ceil(delayMs / 1_000);
    report({ status: `Retrying in ${seconds} second${seconds === 1 ? "" : "s"}`, id: short(blob) });
  };
  await downloadsInto(containerd).run(blob.digest, signal, (onProgress) => {
    async function* download() {
      for await (const chunk of source.blob(blob.digest, blob.size, { signal, onRetry })) {
        onProgress();
        yield chunk;
      }
    }
    // The download is lazy, so it never starts for a blob that the content store already has.
    return writeBlob(containerd, download(), {
      lease,
      labels,
      expected: blob.digest,
      signal,
      onBytes: (current) => {
        if (current - reported < 512 * 1024 && current < blob.size) return;
        reported = current;
        report({ status: "Downloading", id: short(blob), progressDetail: { current, total: blob.size } });
      },
    });
  });
}

const short = ({ digest }: { digest: string }): string => digest.slice("sha256:".length, "sha256:".length + 12);

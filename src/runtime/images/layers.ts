/**
 * Layer operations for the image builder. A writable layer is committed in place: its files are archived into the
 * content store, and its directory becomes the snapshot that containers use.
 */
import { notFound } from "../../base/errors.ts";
import { hexId } from "../../base/id.ts";
import type { Logger } from "../../base/log.ts";
import {
  type Containerd,
  collectGarbage,
  releaseLease,
  releaseOrphanedLeases,
  type Lease,
  openLease,
  SNAPSHOTTER,
} from "../containerd/client.ts";
import { ignoreNotFound, isAlreadyExists } from "../containerd/errors.ts";
import { layersOf } from "../rootfs.ts";
import type {
  BaseImage,
  BlobSink,
  BlobSource,
  CommittedLayer,
  ImageParts,
  IndexEntry,
  Layer,
  Layers,
  LayerWork,
  OpenLayer,
} from "../types.ts";
import { type AssembledImage, storeImage, storeManifest } from "./assemble.ts";
import { createdAtOf, commitChain, hasChain, leaseChain } from "./chains.ts";
import { gcLabels, readBytes, sha256 } from "./content.ts";
import { archiveLayer } from "./layer-diff.ts";
import { sendIndex, takeLayer } from "./remote-content.ts";
import { chainIds, parseConfig, parseManifest } from "./manifest.ts";
import { type PullOptions, pullUnrecorded } from "./pull.ts";
import type { Records } from "./records.ts";
import { normalise, parseReference } from "../../base/image-reference.ts";
import { writeIndex } from "./multi-platform.ts";
import { viewOf } from "./view.ts";
import { writeBytes } from "./write.ts";

const leaseOf = (id: string): string => `skein-kept-${id}`;

export class ContainerdLayers implements Layers {
  readonly #containerd: Containerd;
  readonly #records: Records;
  readonly #log: Logger;
  readonly #pulls: () => PullOptions;
  /**
   * The layer directories of snapshots, by chain id and creation time. They are cached for a minute, because a lookup
   * costs four fsyncs.
   */
  readonly #directories = new Map<string, Promise<readonly string[]>>();

  constructor(containerd: Containerd, records: Records, log: Logger, pulls: () => PullOptions) {
    this.#pulls = pulls;
    this.#containerd = containerd;
    this.#records = records;
    this.#log = log;
  }

  async work<T>(job: (work: LayerWork) => Promise<T>): Promise<T> {
    const work = new Work(this.#containerd, this.#records, this.#pulls());
    let done: T;
    try {
      done = await job(work);
    } catch (error) {
      await work.end(true);
      throw error;
    }
    await work.end(false);
    return done;
  }

  async has(chain: string): Promise<boolean> {
    return chain === "" || (await hasChain(this.#containerd, chain));
  }

  async directories(chain: string): Promise<readonly string[]> {
    if (chain === "") return [];
    const key = `${chain} ${await createdAtOf(this.#containerd, chain)}`;
    const known = this.#directories.get(key);
    if (known) return await known;
    const found = viewOf(this.#containerd, chain).then(layersOf);
    this.#directories.set(key, found);
    const forget = () => this.#directories.delete(key);
    found.then(() => setTimeout(forget, 60_000).unref(), forget);
    return await found;
  }

  async keep(id: string, chain: string, layer: Layer | undefined): Promise<void> {
    const { leases } = this.#containerd;
    const call = this.#containerd.call();
    const lease = leaseOf(id);
    try {
      await leases.create({ id: lease, labels: {} }, call);
    } catch (error) {
      if (!isAlreadyExists(error)) throw error;
    }
    const resources = [
      ...(chain === "" ? [] : [{ id: chain, type: `snapshots/${SNAPSHOTTER}` }]),
      ...(layer ? [{ id: layer.blob.digest, type: "content" }] : []),
    ];
    for (const resource of resources) await leases.addResource({ id: lease, resource }, call);
  }

  async release(id: string): Promise<void> {
    await this.#records.holds.secure();
    await ignoreNotFound(this.#containerd.leases.delete({ id: leaseOf(id), sync: false }, this.#containerd.call()));
  }

  async collect(): Promise<void> {
    await releaseOrphanedLeases(this.#containerd);
    await collectGarbage(this.#containerd);
    this.#log.debug("unused layers collected");
  }

  async kept(): Promise<string[]> {
    const { leases } = await this.#containerd.leases.list({}, this.#containerd.call());
    return leases.flatMap(({ id }) => (id.startsWith(leaseOf("")) ? [id.slice(leaseOf("").length)] : []));
  }
}

const assembled = ({ config, layers }: Omit<ImageParts, "names">): AssembledImage => ({
  config,
  configDigest: sha256(config),
  layers: layers.map(({ blob }) => blob),
  diffIds: layers.map(({ diffId }) => diffId),
});

/**
 * The layer operations of one build job. Its lease is created lazily, so a fully cached job never waits for the disk.
 */
class Work implements LayerWork {
  readonly #containerd: Containerd;
  readonly #records: Records;
  readonly #pulls: PullOptions;
  readonly #chains = new Set<string>();
  readonly #held = new AsyncDisposableStack();
  #opened: Promise<Lease> | undefined;

  constructor(containerd: Containerd, records: Records, pulls: PullOptions) {
    this.#pulls = pulls;
    this.#containerd = containerd;
    this.#records = records;
  }

  #lease(): Promise<Lease> {
    this.#opened ??= openLease(this.#containerd).then(async (lease) => {
      for (const chain of this.#chains) await leaseChain(this.#containerd, chain, lease);
      return lease;
    });
    return this.#opened;
  }

  async end(failed: boolean): Promise<void> {
    await this.#held.disposeAsync();
    const lease = await this.#opened?.catch(() => undefined);
    if (lease) await releaseLease(this.#containerd, lease, failed);
  }

  async base(imageId: string): Promise<BaseImage> {
    const image = (await this.#records.list()).find(({ id }) => id === imageId);
    const base = image && (await this.stored(image.manifestDigest));
    if (!base) throw notFound(`No such image: ${imageId}`);
    return base;
  }

  async stored(manifestDigest: string): Promise<BaseImage | undefined> {
    this.#keep(manifestDigest);
    const bytes = await readBytes(this.#containerd, manifestDigest);
    const manifest = bytes && parseManifest(bytes);
    const config = manifest && (await readBytes(this.#containerd, manifest.config.digest));
    if (!manifest || !config) return undefined;
    const diffIds = parseConfig(config).rootfs.diff_ids ?? [];
    const layers = manifest.layers.map(({ mediaType, digest, size }, index) => ({
      diffId: diffIds[index] ?? "",
      blob: { mediaType, digest, size },
    }));
    return { config, layers, chain: chainIds(diffIds).at(-1) ?? "", manifest: manifestDigest };
  }

  async pull(reference: string, options: Parameters<LayerWork["pull"]>[1]): ReturnType<LayerWork["pull"]> {
    const containerd = this.#containerd;
    const manifest = await pullUnrecorded(containerd, parseReference(reference), await this.#lease(), {
      ...this.#pulls,
      ...options,
    });
    const base = await this.stored(manifest.digest);
    if (!base) throw new Error(`${reference} was pulled but is missing from the content store`);
    const usages = await Promise.all(
      chainIds(base.layers.map(({ diffId }) => diffId)).map((key) =>
        containerd.snapshots.usage({ snapshotter: SNAPSHOTTER, key }, containerd.call()),
      ),
    );
    return { base, manifest, size: usages.reduce((sum, { size }) => sum + Number(size), 0) };
  }

  /**
   * Protects a blob from removal until the job ends. Steps of a failed job may still call this method after the end,
   * and those calls are ignored.
   */
  #keep(digest: string): void {
    if (!this.#held.disposed) this.#held.use(this.#records.holds.take([digest]));
  }

  async use(chain: string, layer?: Layer): Promise<void> {
    if (layer) this.#keep(layer.blob.digest);
    if (chain === "" || this.#chains.has(chain)) return;
    this.#chains.add(chain);
    if (this.#opened) await leaseChain(this.#containerd, chain, await this.#opened);
  }

  async open(parent: string, key = `build-${hexId().slice(0, 24)}`): Promise<OpenLayer> {
    const { snapshots } = this.#containerd;
    const call = this.#containerd.call({ lease: await this.#lease() });
    const { mounts } = await snapshots.prepare({ snapshotter: SNAPSHOTTER, key, parent }, call);
    const [upper, ...lower] = layersOf(mounts);
    if (upper === undefined) throw new Error(`layer ${key} has no directory`);
    return { key, parent, upper, lower };
  }

  async discard({ key }: OpenLayer): Promise<void> {
    await ignoreNotFound(this.#containerd.snapshots.remove({ snapshotter: SNAPSHOTTER, key }, this.#containerd.call()));
  }

  async commit(open: OpenLayer, below: readonly string[]): Promise<CommittedLayer> {
    const { snapshots } = this.#containerd;
    const lease = await this.#lease();
    const call = this.#containerd.call({ lease });
    const blob = await archiveLayer(this.#containerd, open, lease);
    if (!blob) {
      await this.discard(open);
      return { layer: undefined, chain: open.parent, size: 0 };
    }
    const layer = { diffId: blob.digest, blob };
    const chain = chainIds([...below, layer.diffId]).at(-1) ?? "";
    await commitChain(this.#containerd, open.key, chain, lease);
    const usage = await snapshots.usage({ snapshotter: SNAPSHOTTER, key: chain }, call);
    return { layer, chain, size: Number(usage.size) };
  }

  async member(parts: Omit<ImageParts, "names">): Promise<Layer["blob"]> {
    return await storeManifest(this.#containerd, assembled(parts), await this.#lease(), undefined, { oci: true });
  }

  async document(mediaType: string, bytes: Uint8Array, refersTo: readonly string[] = []): Promise<Layer["blob"]> {
    const options = { lease: await this.#lease(), labels: gcLabels.index(refersTo) };
    return { mediaType, ...(await writeBytes(this.#containerd, bytes, options)) };
  }

  async take(source: BlobSource, layer: Layer, below: readonly string[]): Promise<void> {
    await takeLayer(this.#containerd, source, { layer, below }, await this.#lease());
  }

  async send(index: Layer["blob"], sink: BlobSink): Promise<void> {
    await sendIndex(this.#containerd, index, sink);
  }

  async list(entries: readonly IndexEntry[], annotations?: Readonly<Record<string, string>>): Promise<Layer["blob"]> {
    return await writeIndex(this.#containerd, entries, await this.#lease(), annotations);
  }

  /** Protects the image from pruning until the job has named it. */
  #spared(parts: AssembledImage): AssembledImage {
    this.#keep(parts.configDigest);
    return parts;
  }

  async index(
    main: Omit<ImageParts, "names">,
    entries: readonly IndexEntry[],
    annotations?: Readonly<Record<string, string>>,
  ): Promise<{ id: string; index: Layer["blob"] }> {
    const lease = await this.#lease();
    const index = await this.list(entries, annotations);
    const parts = this.#spared(assembled(main));
    const id = await storeImage(this.#containerd, this.#records, parts, [], lease, undefined, index.digest);
    return { id, index };
  }

  async image({ config, layers, names }: ImageParts): Promise<{ id: string; manifest: Layer["blob"] }> {
    const parts = this.#spared(assembled({ config, layers }));
    const known = names.length === 0 ? await this.#records.get(parts.configDigest) : undefined;
    if (known && known.index === undefined) return { id: known.id, manifest: known.target };
    const lease = await this.#lease();
    const id = await storeImage(this.#containerd, this.#records, parts, names.map(normalise), lease);
    const record = await this.#records.get(id);
    if (!record) throw new Error(`failed to store image ${id}`);
    return { id, manifest: record.target };
  }
}

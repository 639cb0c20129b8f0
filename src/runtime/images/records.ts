/**
 * Image records in containerd's image service. Each image has one record per reference, and one named by its id, which
 * retains it while it is untagged. All of them point at the same manifest.
 */
import { KeyedMutex } from "../../base/async.ts";
import { notFound } from "../../base/errors.ts";
import { bootTime, msSince } from "../../base/time/boot-time.ts";
import { systemClock } from "../../base/time/clock.ts";
import type { Containerd, Lease } from "../containerd/client.ts";
import { SNAPSHOTTER } from "../containerd/client.ts";
import { ifFound, isAlreadyExists } from "../containerd/errors.ts";
import type { Image, ImageConfig } from "../types.ts";
import { type Descriptor, readBytes } from "./content.ts";
import { LazyLeases } from "./lazy-leases.ts";
import { type ConfigDocument, chainIds, type Manifest, parseConfig, parseManifest } from "./manifest.ts";
import { ImageRecordCache, RecordSet } from "./record-cache.ts";

const ID_LABEL = "skein.image.id";
/** The index that a name refers to, for multi-platform images. */
const INDEX_LABEL = "skein.image.index";
/** The index from which this image was unpacked on demand. */
const PART_LABEL = "skein.image.part-of";
/** When the name was assigned, in RFC 3339 format. */
const TAGGED_LABEL = "skein.image.tagged";
/** When the name was assigned, as a `bootTime()`, which stays correct if the wall clock is changed. */
const BOOT_TIME_LABEL = "skein.image.boot-time";
/** The record was created for a swarm task. A user's build, load, pull or tag writes it without this label. */
const FETCHED_LABEL = "skein.image.fetched";
/** Retains the document that a repo digest names, with which another node can verify the image. */
const SOURCE_GC_LABEL = "containerd.io/gc.ref.content.source";
/** Protects the index and its manifests from garbage collection. */
const INDEX_GC_LABEL = "containerd.io/gc.ref.content.index";

/** The immutable properties of an image, which are read once. */
interface Details {
  readonly manifest: Manifest;
  readonly document: ConfigDocument;
  readonly size: number;
  readonly layerSizes: readonly number[];
}

export interface StoredImage extends Image {
  /** The digest of the index that each name or id refers to. */
  readonly indexes: Readonly<Record<string, string>>;
  readonly manifestDigest: string;
  readonly manifest: Manifest;
}

interface ImageRecord {
  readonly name: string;
  readonly id: string;
  readonly labels: Readonly<Record<string, string>>;
  readonly target: Descriptor;
}

/** The combined records of one image. */
interface Listed {
  readonly image: StoredImage;
  /** The index from which the image was unpacked, while the image is untagged. */
  readonly partOf: string | undefined;
  /** The name of the first record, which orders images with equal creation times. */
  readonly first: string;
}

export class Records {
  readonly #containerd: Containerd;
  readonly #tops = new Map<string, string>();
  readonly #details = new Map<string, Promise<Details | undefined>>();
  readonly #cache = new ImageRecordCache(() => this.#readRecords(), systemClock);
  readonly #listed = new WeakMap<readonly ImageRecord[], Listed>();
  readonly #images = new WeakMap<object, readonly StoredImage[]>();
  readonly holds: LazyLeases;
  /** Per-image lock for writing and removing records. An image with a name record but no id record could not be run. */
  readonly changing = new KeyedMutex();

  constructor(containerd: Containerd) {
    this.#containerd = containerd;
    this.holds = new LazyLeases(containerd);
  }

  /**
   * Returns a set that includes the records of image `id`, or all records if no id is given. The cache is bypassed on a
   * shared containerd, where other programs may change the records.
   */
  #records(id?: string): Promise<RecordSet<ImageRecord>> {
    return this.#containerd.files ? this.#cache.records() : this.#readRecords(id);
  }

  async #readRecords(id?: string): Promise<RecordSet<ImageRecord>> {
    const filters = id === undefined ? [] : [`labels."${ID_LABEL}"==${JSON.stringify(id)}`];
    const { images } = await this.#containerd.images.list({ filters }, this.#containerd.call());
    const records = images.flatMap((image) => recordOf(image) ?? []);
    if (id === undefined) this.#forgetAllBut(records);
    return new RecordSet(records);
  }

  /** Drops what is cached about removed images. */
  #forgetAllBut(records: readonly ImageRecord[]): void {
    const present = new Set(records.flatMap(({ id, target }) => [id, target.digest]));
    for (const cache of [this.#details, this.#tops]) {
      for (const key of cache.keys()) if (!present.has(key)) cache.delete(key);
    }
  }

  /**
   * Points `name` (a full reference, or the id itself) at an image, moving it from another image if needed. `index` is
   * the digest of the index that the name refers to. `forTask` marks the record as fetched, unless a user created it.
   */
  async point(
    name: string,
    id: string,
    target: Descriptor,
    lease?: Lease,
    index?: string,
    forTask = false,
  ): Promise<void> {
    const [, source] = name.split("@");
    const labels = {
      ...(index !== undefined && { [INDEX_LABEL]: index, [INDEX_GC_LABEL]: index }),
      ...(source !== undefined && { [SOURCE_GC_LABEL]: source }),
      ...(forTask && (await this.get(name))?.fetched !== false && { [FETCHED_LABEL]: "true" }),
    };
    await this.#point(name, id, target, labels, lease);
  }

  /** Records an image that was unpacked from an index on demand. It is hidden while that index exists. */
  async pointPart(id: string, target: Descriptor, index: string, lease: Lease): Promise<void> {
    await this.#point(id, id, target, { [PART_LABEL]: index }, lease);
  }

  async #point(
    name: string,
    id: string,
    target: Descriptor,
    labels: Record<string, string>,
    lease: Lease | undefined,
  ): Promise<void> {
    const { images } = this.#containerd;
    const call = this.#containerd.call(lease ? { lease } : undefined);
    const image = {
      name,
      labels: {
        [ID_LABEL]: id,
        ...labels,
        ...(name !== id && { [TAGGED_LABEL]: new Date().toISOString(), [BOOT_TIME_LABEL]: bootTime() }),
      },
      target: { mediaType: target.mediaType, digest: target.digest, size: BigInt(target.size) },
    };
    await this.#cache.write(name, recordOf(image), async () => {
      try {
        await images.create({ image }, call);
      } catch (error) {
        if (!isAlreadyExists(error)) throw error;
        // The same image may arrive with a different manifest. The update exposes the old manifest to the garbage
        // collector, so the jobs that still read it need their leases first.
        if (name === id) await this.holds.secure();
        await images.update({ image, updateMask: { paths: ["target", "labels"] } }, call);
      }
    });
  }

  /** The image that a record of this name points at. */
  async get(name: string): Promise<{ id: string; target: Descriptor; index?: string; fetched: boolean } | undefined> {
    const found = (await ifFound(this.#containerd.images.get({ name }, this.#containerd.call())))?.image;
    const record = found && recordOf(found);
    if (!record) return undefined;
    const index = record.labels[INDEX_LABEL];
    const fetched = FETCHED_LABEL in record.labels;
    return { id: record.id, target: record.target, fetched, ...(index !== undefined && { index }) };
  }

  /** When a name was last pointed at its image, in milliseconds since the epoch by the clock as it is set now. */
  async taggedMs(name: string, id: string): Promise<number | undefined> {
    const labels = (await this.#records(id)).of(id).find((record) => record.name === name)?.labels;
    const ageMs = msSince(labels?.[BOOT_TIME_LABEL]);
    if (ageMs !== undefined) return Date.now() - ageMs;
    const at = labels?.[TAGGED_LABEL];
    return at === undefined ? undefined : Date.parse(at);
  }

  /** The snapshot name of the image's root file system; empty for an image without layers. */
  async topOf(id: string): Promise<string> {
    const known = this.#tops.get(id);
    if (known !== undefined) return known;
    const record = await this.get(id);
    const details = record && (await this.#read(record.target.digest));
    if (!details) throw notFound(`No such image: ${id}`);
    const top = chainIds(details.document.rootfs.diff_ids ?? []).at(-1) ?? "";
    this.#tops.set(id, top);
    return top;
  }

  async forget(name: string, sync = false): Promise<void> {
    await this.holds.secure();
    this.#tops.delete(name);
    const { images } = this.#containerd;
    await this.#cache.write(name, undefined, () => ifFound(images.delete({ name, sync }, this.#containerd.call())));
  }

  async has(id: string): Promise<boolean> {
    return (await this.#records(id)).of(id).length > 0;
  }

  /** The references that point at an image. */
  async namesOf(id: string): Promise<string[]> {
    return namesIn((await this.#records(id)).of(id));
  }

  /**
   * All images, newest first. The array's identity is stable until an image changes. Records with missing content are
   * omitted.
   */
  async list(): Promise<readonly StoredImage[]> {
    const records = (await this.#records()).all();
    const images = this.#images.get(records) ?? (await this.#imagesOf(records));
    this.#images.set(records, images);
    return images;
  }

  async #imagesOf(all: readonly (readonly ImageRecord[])[]): Promise<StoredImage[]> {
    await Promise.all(all.filter((own) => !this.#listed.has(own)).map((own) => this.#describe(own)));
    const listed = all.map((own) => this.#listed.get(own)).filter((image) => image !== undefined);
    const parts = listed.some(({ partOf }) => partOf !== undefined);
    const known = new Set(parts ? listed.flatMap(({ image }) => Object.values(image.indexes)) : []);
    return listed
      .sort(newestFirst)
      .map(({ image, partOf }) => (partOf !== undefined && known.has(partOf) ? { ...image, hidden: true } : image));
  }

  async #describe(own: readonly ImageRecord[]): Promise<void> {
    const [first] = own;
    const details = first && (await this.#read(first.target.digest));
    if (!details) return;
    const names = namesIn(own);
    const indexes: Record<string, string> = {};
    let partOf: string | undefined;
    for (const { name, labels } of own) {
      const index = labels[INDEX_LABEL];
      if (index !== undefined) indexes[name] = index;
      if (names.length === 0) partOf = labels[PART_LABEL] || partOf;
    }
    const taggedAt = own
      .flatMap(({ labels }) => labels[TAGGED_LABEL] ?? [])
      .sort()
      .at(-1);
    const fetched = own.filter(({ labels }) => FETCHED_LABEL in labels).map(({ name }) => name);
    const image = {
      ...describe(first.id, first.target, names, details),
      indexes,
      ...(taggedAt && { taggedAt }),
      ...(fetched.length > 0 && { fetched }),
    };
    this.#listed.set(own, { image, partOf, first: first.name });
  }

  #read(manifestDigest: string): Promise<Details | undefined> {
    let details = this.#details.get(manifestDigest);
    if (!details) {
      details = this.#readNow(manifestDigest);
      this.#details.set(manifestDigest, details);
      // Misses and errors are not cached.
      details.then(
        (value) => value ?? this.#details.delete(manifestDigest),
        () => this.#details.delete(manifestDigest),
      );
    }
    return details;
  }

  async #readNow(manifestDigest: string): Promise<Details | undefined> {
    const bytes = await readBytes(this.#containerd, manifestDigest);
    if (!bytes) return undefined;
    const manifest = parseManifest(bytes);
    const config = await readBytes(this.#containerd, manifest.config.digest);
    if (!config) return undefined;
    const document = parseConfig(config);
    const sizes = chainIds(document.rootfs.diff_ids ?? []).map(async (key) => {
      const usage = await ifFound(
        this.#containerd.snapshots.usage({ snapshotter: SNAPSHOTTER, key }, this.#containerd.call()),
      );
      return Number(usage?.size ?? 0);
    });
    const layerSizes = await Promise.all(sizes);
    return { manifest, document, size: layerSizes.reduce((sum, layerSize) => sum + layerSize, 0), layerSizes };
  }
}

const namesIn = (own: readonly ImageRecord[]): string[] =>
  own.filter(({ name, id }) => name !== id).map(({ name }) => name);

function newestFirst(a: Listed, b: Listed): number {
  if (a.image.created !== b.image.created) return a.image.created > b.image.created ? -1 : 1;
  return a.first < b.first ? -1 : 1;
}

/** Returns undefined for a record that Skein did not create. */
function recordOf(
  image: Pick<ImageRecord, "name" | "labels"> & {
    readonly target?: (Omit<Descriptor, "size"> & { size: bigint }) | undefined;
  },
): ImageRecord | undefined {
  const id = image.labels[ID_LABEL];
  if (!image.target || !id) return undefined;
  const { mediaType, digest, size } = image.target;
  return { name: image.name, id, labels: image.labels, target: { mediaType, digest, size: Number(size) } };
}

function describe(
  id: string,
  target: Descriptor,
  names: string[],
  { manifest, document, size, layerSizes }: Details,
): Omit<StoredImage, "indexes"> {
  return {
    id,
    references: names.filter((name) => !name.includes("@")),
    repoDigests: names.filter((name) => name.includes("@")),
    created: document.created ?? "1970-01-01T00:00:00Z",
    size,
    layerSizes,
    packed: {
      manifest: target,
      size: [target, manifest.config, ...manifest.layers].reduce((sum, { size }) => sum + size, 0),
    },
    author: document.author ?? "",
    parent: document.parent ?? "",
    container: document.container ?? "",
    config: (document.config ?? {}) as ImageConfig,
    layers: document.rootfs.diff_ids ?? [],
    os: document.os,
    architecture: document.architecture,
    ...(document.variant && { variant: document.variant }),
    history: document.history ?? [],
    manifestDigest: target.digest,
    manifest,
  };
}

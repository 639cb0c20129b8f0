/**
 * Images as containerd's image service keeps them. Each image has one record named by its id, which holds it
 * while it has no other name, and one per reference. All point at the same manifest.
 */
import { KeyedMutex } from "../../base/async.ts";
import { systemClock } from "../../base/time/clock.ts";
import { notFound } from "../../base/errors.ts";
import type { Containerd, Lease } from "../containerd/client.ts";
import { SNAPSHOTTER } from "../containerd/client.ts";
import { ifFound, isAlreadyExists } from "../containerd/errors.ts";
import type { Image, ImageConfig } from "../types.ts";
import { type Descriptor, readBytes } from "./content.ts";
import { LazyLeases } from "./lazy-leases.ts";
import { type ConfigDocument, chainIds, type Manifest, parseConfig, parseManifest } from "./manifest.ts";
import { ImageRecordCache, RecordSet } from "./record-cache.ts";

const ID_LABEL = "skein.image.id";
/** The index that a name stands for, where that has more than this image. */
const INDEX_LABEL = "skein.image.index";
/** The index from which an image was taken out, because somebody asked for its platform. */
const PART_LABEL = "skein.image.part-of";
/** When a name was given, in RFC 3339. */
const TAGGED_LABEL = "skein.image.tagged";
/** Keeps the index, and by it all that it names. */
const INDEX_KEPT = "containerd.io/gc.ref.content.index";

/** What never changes about an image; read once. */
interface Details {
  readonly manifest: Manifest;
  readonly document: ConfigDocument;
  readonly size: number;
  readonly layerSizes: readonly number[];
}

export interface StoredImage extends Image {
  /** By name, or by id: the digest of the index for which it stands there. */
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

/** What the records of one id say. */
interface Listed {
  readonly image: StoredImage;
  /** The index from which it was taken out, while it has no name. */
  readonly partOf: string | undefined;
  /** The name of its first record: the order of those of one age. */
  readonly first: string;
}

export class Records {
  readonly #containerd: Containerd;
  readonly #tops = new Map<string, string>();
  readonly #details = new Map<string, Promise<Details | undefined>>();
  readonly #mirror = new ImageRecordCache(() => this.#readRecords(), systemClock);
  readonly #listed = new WeakMap<readonly ImageRecord[], Listed>();
  readonly #images = new WeakMap<object, readonly StoredImage[]>();
  readonly holds: LazyLeases;
  /** Held, by an image's id, by who writes or removes its records: one with a name and without that of its id would not run. */
  readonly changing = new KeyedMutex();

  constructor(containerd: Containerd) {
    this.#containerd = containerd;
    this.holds = new LazyLeases(containerd);
  }

  /** At least those of `id`. A containerd that is not ours has other writers. */
  #records(id?: string): Promise<RecordSet<ImageRecord>> {
    return this.#containerd.files ? this.#mirror.records() : this.#readRecords(id);
  }

  async #readRecords(id?: string): Promise<RecordSet<ImageRecord>> {
    const filters = id === undefined ? [] : [`labels."${ID_LABEL}"==${JSON.stringify(id)}`];
    const { images } = await this.#containerd.images.list({ filters }, this.#containerd.call());
    return new RecordSet(images.flatMap((image) => recordOf(image) ?? []));
  }

  /**
   * Points `name` (a full reference, or the id itself) at an image. Takes the name from another image. `index`: digest of
   * the index for which it stands.
   */
  async point(name: string, id: string, target: Descriptor, lease?: Lease, index?: string): Promise<void> {
    await this.#point(
      name,
      id,
      target,
      index === undefined ? {} : { [INDEX_LABEL]: index, [INDEX_KEPT]: index },
      lease,
    );
  }

  /** Keeps an image for as long as somebody uses it; it is shown only when its index is gone. */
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
      labels: { [ID_LABEL]: id, ...labels, ...(name !== id && { [TAGGED_LABEL]: new Date().toISOString() }) },
      target: { mediaType: target.mediaType, digest: target.digest, size: BigInt(target.size) },
    };
    await this.#mirror.write(name, recordOf(image), async () => {
      try {
        await images.create({ image }, call);
      } catch (error) {
        if (!isAlreadyExists(error)) throw error;
        // The same image may come packed in another way.
        if (name === id) await this.holds.secure();
        await images.update({ image, updateMask: { paths: ["target", "labels"] } }, call);
      }
    });
  }

  /** The image that a record of this name points at. */
  async get(name: string): Promise<{ id: string; target: Descriptor; index?: string } | undefined> {
    const found = (await ifFound(this.#containerd.images.get({ name }, this.#containerd.call())))?.image;
    const record = found && recordOf(found);
    if (!record) return undefined;
    const index = record.labels[INDEX_LABEL];
    return { id: record.id, target: record.target, ...(index !== undefined && { index }) };
  }

  /** Name of the snapshot that is the image's whole root file system; empty for an image without layers. */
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
    await this.#mirror.write(name, undefined, () => ifFound(images.delete({ name, sync }, this.#containerd.call())));
  }

  async has(id: string): Promise<boolean> {
    return (await this.#records(id)).of(id).length > 0;
  }

  /** The references that point at an image. */
  async namesOf(id: string): Promise<string[]> {
    return namesIn((await this.#records(id)).of(id));
  }

  /** All images, newest first; the same array while none changes. Records whose content is gone are left out. */
  async list(): Promise<readonly StoredImage[]> {
    const records = (await this.#records()).all();
    const images = this.#images.get(records) ?? (await this.#imagesOf(records));
    this.#images.set(records, images);
    return images;
  }

  async #imagesOf(all: readonly (readonly ImageRecord[])[]): Promise<StoredImage[]> {
    await Promise.all(all.filter((own) => !this.#listed.has(own)).map((own) => this.#describe(own)));
    const listed = all.map((own) => this.#listed.get(own)).filter((one) => one !== undefined);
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
    const image = { ...describe(first.id, first.target, names, details), indexes, ...(taggedAt && { taggedAt }) };
    this.#listed.set(own, { image, partOf, first: first.name });
  }

  #read(manifestDigest: string): Promise<Details | undefined> {
    let details = this.#details.get(manifestDigest);
    if (!details) {
      details = this.#readNow(manifestDigest);
      this.#details.set(manifestDigest, details);
      // Only what was found is remembered.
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
    return { manifest, document, size: layerSizes.reduce((sum, one) => sum + one, 0), layerSizes };
  }
}

const namesIn = (own: readonly ImageRecord[]): string[] =>
  own.filter(({ name, id }) => name !== id).map(({ name }) => name);

function newestFirst(a: Listed, b: Listed): number {
  if (a.image.created !== b.image.created) return a.image.created > b.image.created ? -1 : 1;
  return a.first < b.first ? -1 : 1;
}

/** Undefined for one that is not of our making. */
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

/**
 * Images as containerd's image service keeps them. Each image has one record named by its id, which holds it
 * while it has no other name, and one per reference. All point at the same manifest.
 */
import { systemClock } from "../../base/clock.ts";
import { notFound } from "../../base/errors.ts";
import type { Containerd, Lease } from "../containerd/client.ts";
import { SNAPSHOTTER } from "../containerd/client.ts";
import { ifFound, isAlreadyExists } from "../containerd/errors.ts";
import type { Image, ImageConfig } from "../types.ts";
import { type Descriptor, readBytes } from "./content.ts";
import { type ConfigDocument, chainIds, type Manifest, parseConfig, parseManifest } from "./manifest.ts";
import { RecordMirror } from "./mirror.ts";

const ID_LABEL = "skein.image.id";
/** The index that a name stands for, where that has more than this image. */
const INDEX_LABEL = "skein.image.index";
/** The index from which an image was taken out, because somebody asked for its platform. */
const PART_LABEL = "skein.image.part-of";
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
  readonly labels: Readonly<Record<string, string>>;
  readonly target: Descriptor;
}

interface Listed {
  readonly target: Descriptor;
  readonly names: string[];
  readonly indexes: Record<string, string>;
  part?: string;
}

export class Records {
  readonly #containerd: Containerd;
  readonly #tops = new Map<string, string>();
  readonly #details = new Map<string, Promise<Details | undefined>>();
  readonly #mirror = new RecordMirror(() => this.#readAll(), systemClock);
  readonly #images = new WeakMap<readonly ImageRecord[], readonly StoredImage[]>();

  constructor(containerd: Containerd) {
    this.#containerd = containerd;
  }

  /** A containerd that is not ours has other writers. */
  #all(): Promise<readonly ImageRecord[]> {
    return this.#containerd.files ? this.#mirror.all() : this.#readAll();
  }

  async #readAll(): Promise<ImageRecord[]> {
    const { images } = await this.#containerd.images.list({}, this.#containerd.call());
    return images.flatMap((image) => recordOf(image) ?? []);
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
      labels: { [ID_LABEL]: id, ...labels },
      target: { mediaType: target.mediaType, digest: target.digest, size: BigInt(target.size) },
    };
    await this.#mirror.write(name, recordOf(image), async () => {
      try {
        await images.create({ image }, call);
      } catch (error) {
        if (!isAlreadyExists(error)) throw error;
        await images.update({ image, updateMask: { paths: ["target", "labels"] } }, call);
      }
    });
  }

  /** The image that a record of this name points at. */
  async get(name: string): Promise<{ id: string; target: Descriptor; index?: string } | undefined> {
    const found = (await ifFound(this.#containerd.images.get({ name }, this.#containerd.call())))?.image;
    const record = found && recordOf(found);
    const id = record?.labels[ID_LABEL];
    if (!record || !id) return undefined;
    const index = record.labels[INDEX_LABEL];
    return { id, target: record.target, ...(index !== undefined && { index }) };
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
    this.#tops.delete(name);
    const { images } = this.#containerd;
    await this.#mirror.write(name, undefined, () => ifFound(images.delete({ name, sync }, this.#containerd.call())));
  }

  /** The references that point at an image. */
  async namesOf(id: string): Promise<string[]> {
    return (await this.#all())
      .filter(({ name, labels }) => labels[ID_LABEL] === id && name !== id)
      .map(({ name }) => name);
  }

  /** All images, newest first; the same array while none changes. Records whose content is gone are left out. */
  async list(): Promise<readonly StoredImage[]> {
    const records = await this.#all();
    const images = this.#images.get(records) ?? (await this.#imagesOf(records));
    this.#images.set(records, images);
    return images;
  }

  async #imagesOf(records: readonly ImageRecord[]): Promise<StoredImage[]> {
    const byId = new Map<string, Listed>();
    for (const { name, labels, target } of records.toSorted(byName)) {
      const id = labels[ID_LABEL];
      if (!id) continue;
      const entry = byId.get(id) ?? { target, names: [], indexes: {} };
      if (name !== id) entry.names.push(name);
      const index = labels[INDEX_LABEL];
      if (index !== undefined) entry.indexes[name] = index;
      if (labels[PART_LABEL]) entry.part = labels[PART_LABEL];
      byId.set(id, entry);
    }
    const known = new Set([...byId.values()].flatMap(({ indexes }) => Object.values(indexes)));
    const found = await Promise.all(
      [...byId].map(async ([id, { target, names, indexes, part }]) => {
        const details = await this.#read(target.digest);
        const hidden = names.length === 0 && part !== undefined && known.has(part);
        return details && { ...describe(id, target, names, details), indexes, ...(hidden && { hidden }) };
      }),
    );
    return found
      .filter((image) => image !== undefined)
      .sort((a, b) => Number(b.created > a.created) - Number(b.created < a.created));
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

/** As containerd lists them. */
const byName = (a: ImageRecord, b: ImageRecord): number => (a.name < b.name ? -1 : 1);

function recordOf(
  image: Omit<ImageRecord, "target"> & { readonly target?: (Omit<Descriptor, "size"> & { size: bigint }) | undefined },
): ImageRecord | undefined {
  if (!image.target) return undefined;
  const { mediaType, digest, size } = image.target;
  return { name: image.name, labels: image.labels, target: { mediaType, digest, size: Number(size) } };
}

function describe(
  id: string,
  target: Descriptor,
  names: string[],
  { manifest, document, size, layerSizes }: Details,
): Omit<StoredImage, "indexes"> {
  const tagged = names.filter((name) => !name.includes("@"));
  return {
    id,
    references: tagged.sort(),
    repoDigests: [...new Set(names.filter((name) => name.includes("@")))].sort(),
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

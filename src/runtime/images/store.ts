/** The image store of the runtime: Docker's images on containerd's content, snapshot and image services. */
import type { Readable, Writable } from "node:stream";
import { Mutex, Semaphore } from "../../base/async.ts";
import { invalid, messageOf, notFound, notImplemented } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import type { Platform } from "../../base/platform.ts";
import { type Containerd, collectGarbage, type Lease, releaseOrphanedLeases, withLease } from "../containerd/client.ts";
import { login } from "../registry/login.ts";
import { noRules, type RegistryRules } from "../registry/registry-config.ts";
import type {
  AttestationStatement,
  BlobSink,
  BlobSource,
  CommitOptions,
  Distribution,
  Image,
  ImageConfig,
  ImageOffer,
  ImageRemoval,
  ImageStore,
  IndexMember,
  Layers,
  Progress,
  PrunedImage,
  PushedTag,
  RegistryAuth,
  RemovedPart,
  RuntimeOptions,
  TaggedImage,
  Transfers,
} from "../types.ts";
import { imageOfLayer, storeImage } from "./assemble.ts";
import { commitContainer } from "./commit.ts";
import { inspectDistribution } from "./distribution.ts";
import { registrySink, registrySource } from "./remote-content.ts";
import { finderOf, withAllTags } from "./find.ts";
import { indexFor, statementsOf } from "./index-subset.ts";
import { ContainerdLayers } from "./layers.ts";
import { loadArchive } from "./load.ts";
import { mediaTypes } from "./manifest.ts";
import { offerImage, taggedImage } from "./offer.ts";
import { type PullOptions, pullImage, resolveTag, tagsOf, takeImage } from "./pull.ts";
import { pushImage } from "./push.ts";
import { Records, type StoredImage } from "./records.ts";
import { familiar, normalise, parseReference } from "../../base/image-reference.ts";
import { LayerUsers, planRemoval, removalList } from "./remove.ts";
import { saveArchive } from "./save.ts";
import { imageFor, membersOf, othersOf, storeIndex } from "./multi-platform.ts";
import { type Compression, sniff } from "./sniff.ts";
import { writeBlob } from "./write.ts";

const asDocker: Transfers = { downloads: 3, uploads: 5, attempts: 5 };

/** The media types that containerd can unpack. */
const layerType: Partial<Record<Compression, string>> = {
  none: mediaTypes.dockerLayer,
  gzip: mediaTypes.dockerLayerGzip,
  zstd: mediaTypes.ociLayerZstd,
};

export class ContainerdImages implements ImageStore {
  readonly #containerd: Containerd;
  readonly #records: Records;
  readonly #log: Logger;
  /** Serializes tagging and removal, because whether a removal deletes an image depends on all the image's names. */
  readonly #names = new Mutex();

  readonly #rules: RegistryRules;
  readonly #transfers: Transfers;
  readonly #downloads = new Semaphore(() => this.#transfers.downloads);
  readonly #uploads = new Semaphore(() => this.#transfers.uploads);
  readonly #layersOf: (containerId: string) => Promise<string[]>;

  /** `layersOf` returns a container's layer directories, the writable one first. */
  constructor(
    containerd: Containerd,
    layersOf: (containerId: string) => Promise<string[]>,
    log: Logger,
    options: Pick<RuntimeOptions, "registries" | "transfers">,
  ) {
    this.#layersOf = layersOf;
    this.#rules = options.registries ?? noRules;
    this.#transfers = options.transfers ?? asDocker;
    this.#containerd = containerd;
    this.#records = new Records(containerd);
    this.#log = log;
  }

  /** Name of the snapshot that containers of this image are built on. */
  topOf(imageId: string): Promise<string> {
    return this.#records.topOf(imageId);
  }

  layers(): Layers {
    return new ContainerdLayers(this.#containerd, this.#records, this.#log, () => this.#pullOptions);
  }

  get #pullOptions(): PullOptions {
    return {
      patient: true,
      rules: this.#rules,
      log: this.#log,
      slots: this.#downloads,
      attempts: this.#transfers.attempts,
    };
  }

  async list(): Promise<Image[]> {
    return [...(await this.#records.list())];
  }

  async find(nameOrId: string, platform?: Platform): Promise<Image | undefined> {
    const found = await this.#resolve(nameOrId);
    return found && (platform ? await this.#imageFor(found, platform) : found.image);
  }

  remains(id: string): Promise<boolean> {
    return this.#records.changing.run(id, () => this.#records.has(id));
  }

  #imageFor({ image, name }: { image: StoredImage; name?: string }, platform: Platform): Promise<StoredImage> {
    return imageFor(this.#containerd, this.#records, image, platform, name);
  }

  members(): (image: Image) => Promise<IndexMember[]> {
    let all: Promise<readonly StoredImage[]> | undefined;
    return async (image) => await othersOf(this.#containerd, image, () => (all ??= this.#records.list()));
  }

  async attestations(nameOrId: string, platform?: Platform): Promise<AttestationStatement[]> {
    const found = await this.#must(nameOrId);
    const index = found.image.indexes[found.name ?? found.image.id] ?? Object.values(found.image.indexes)[0];
    if (index === undefined) return [];
    const image = platform ? await this.#imageFor(found, platform) : found.image;
    return await statementsOf(this.#containerd, index, image.manifestDigest);
  }

  async finder(): Promise<(nameOrId: string) => Image | undefined> {
    const find = finderOf(await this.#records.list());
    return (nameOrId) => find(nameOrId)?.image;
  }

  async withAllTags(references: readonly string[]): Promise<string[]> {
    return withAllTags(references, await this.#records.list());
  }

  async #resolve(
    nameOrId: string,
  ): Promise<{ image: StoredImage; name?: string; all: readonly StoredImage[] } | undefined> {
    const all = await this.#records.list();
    const found = finderOf(all)(nameOrId);
    return found && { ...found, all };
  }

  async #must(nameOrId: string) {
    const found = await this.#resolve(nameOrId);
    if (!found) throw notFound(`No such image: ${nameOrId}`);
    return found;
  }

  async importTar(
    tar: Readable,
    options: { reference?: string; config?: ImageConfig; comment?: string; platform?: Platform },
  ): Promise<string> {
    const name = options.reference === undefined ? undefined : normalise(options.reference);
    return await withLease(this.#containerd, async (lease) => {
      const { kind, stream } = await sniff(tar);
      const mediaType = layerType[kind];
      if (!mediaType) throw notImplemented(`tarballs compressed with ${kind}`);
      const { digest, size } = await writeBlob(this.#containerd, stream, { lease });
      const parts = await imageOfLayer(
        this.#containerd,
        { mediaType, digest, size },
        {
          now: new Date(),
          ...(options.config ? { config: options.config } : {}),
          ...(options.comment ? { comment: options.comment } : {}),
          ...(options.platform ? { platform: options.platform } : {}),
        },
        lease,
      );
      return await storeImage(this.#containerd, this.#records, parts, name ? [name] : [], lease);
    });
  }

  async load(
    archive: Readable,
    onProgress?: (p: Progress) => void,
    platforms?: readonly Platform[],
  ): Promise<string[]> {
    const loaded = await loadArchive(this.#containerd, this.#records, archive, onProgress ?? (() => {}), platforms);
    this.#log.info("images loaded", { images: loaded.join(",") });
    return loaded;
  }

  async save(references: string[], out: Writable, options: Parameters<ImageStore["save"]>[2] = {}): Promise<void> {
    const { names, platforms = [] } = options;
    // The lease protects the indexes that are written for this archive.
    if (platforms.length > 1)
      await withLease(this.#containerd, (lease) => this.#save(references, out, names, platforms, lease));
    else await this.#save(references, out, names, platforms);
  }

  async #save(
    references: string[],
    out: Writable,
    names: readonly string[] | undefined,
    platforms: readonly Platform[],
    lease?: Lease,
  ): Promise<void> {
    const [platform] = platforms;
    const found = await Promise.all(references.map((reference) => this.#must(reference)));
    const images = await Promise.all(
      found.map(async (match) => {
        const { image, name } = match;
        const index = image.indexes[name ?? image.id];
        if (!platform) return { name, image, index };
        const first = await this.#imageFor(match, platform);
        if (!lease || index === undefined) return { name, image: first };
        const part = indexFor((await membersOf(this.#containerd, index)).bytes, platforms);
        return { name, image: first, index: (await storeIndex(this.#containerd, part, lease)).digest };
      }),
    );
    const renamed = names?.map(normalise);
    const wanted = images.flatMap(({ image, name, index }) => {
      if (!renamed) return [{ image, index, ...(name !== undefined && { name }) }];
      return renamed.length > 0 ? renamed.map((other) => ({ image, index, name: other })) : [{ image, index }];
    });
    await using _ = this.#records.holds.take(wanted.flatMap(({ image, index }) => [image.manifestDigest, index]));
    await saveArchive(this.#containerd, wanted, out);
  }

  async tag(nameOrId: string, reference: string): Promise<void> {
    const parsed = parseReference(reference);
    if (parsed.digest) throw invalid("refusing to create a tag with a digest reference");
    await this.#name(nameOrId, reference);
  }

  addDigest(id: string, reference: string, isInRegistry: boolean): Promise<void> {
    return this.#name(id, reference, !isInRegistry);
  }

  async #name(nameOrId: string, reference: string, isFetched = false): Promise<void> {
    await this.#names.run(async () => {
      const { image, name = image.id } = await this.#must(nameOrId);
      const record = await this.#records.get(image.id);
      if (!record) throw notFound(`No such image: ${nameOrId}`);
      await this.#records.point(
        normalise(reference),
        image.id,
        record.target,
        undefined,
        image.indexes[name],
        isFetched,
      );
    });
  }

  remove(nameOrId: string, { force = false, inUse, runs }: ImageRemoval): Promise<RemovedPart[]> {
    return this.#names.run(async () => {
      const { image, name, all } = await this.#must(nameOrId);
      return await this.#records.changing.run(image.id, async () => {
        const plan = planRemoval(image, name, all, { force, user: inUse(image.id), runner: runs?.(image.id) });
        for (const each of plan.untag) await this.#records.forget(each);
        if (!plan.deleteImage) return removalList(image.id, plan);
        // A concurrent pull has tagged the image again.
        if ((await this.#records.namesOf(image.id)).length > 0) {
          return removalList(image.id, { ...plan, deleteImage: false, deletedLayers: [] });
        }
        // A synchronous delete runs the garbage collector, which removes content and snapshots.
        await this.#records.forget(image.id, true);
        return removalList(image.id, plan);
      });
    });
  }

  /**
   * Removes the unwanted images. It lists the images and runs the garbage collector only once, because each of these
   * steps takes time linear in the number of images.
   */
  prune(isUnwanted: (image: Image) => boolean): Promise<PrunedImage[]> {
    return this.#names.run(async () => {
      const all = await this.#records.list();
      const users = new LayerUsers(all);
      const pruned: PrunedImage[] = [];
      for (const image of all) {
        const untag = [...image.references, ...image.repoDigests];
        try {
          const forget = async () => isUnwanted(image) && (await this.#forgetUnwanted(image.id, untag));
          if (!(await this.#records.changing.run(image.id, forget))) continue;
        } catch (error) {
          this.#log.debug("failed to prune an image", { image: image.id, error: messageOf(error) });
          continue;
        }
        const { layers: deletedLayers, bytes } = users.without(image);
        pruned.push({ image, bytes, parts: removalList(image.id, { untag, deleteImage: true, deletedLayers }) });
      }
      if ((await releaseOrphanedLeases(this.#containerd)) || pruned.length > 0) await collectGarbage(this.#containerd);
      return pruned;
    });
  }

  /** Deletes an image's records and returns true, unless a concurrent pull has tagged it or a build is about to. */
  async #forgetUnwanted(id: string, untag: readonly string[]): Promise<boolean> {
    const names = await this.#records.namesOf(id);
    if (this.#records.holds.has(id) || names.some((name) => !untag.includes(name))) return false;
    for (const name of [...untag, id]) await this.#records.forget(name);
    return true;
  }

  async pull(reference: string, options: Parameters<ImageStore["pull"]>[1]): Promise<string> {
    const id = await pullImage(this.#containerd, this.#records, parseReference(reference), {
      ...this.#pullOptions,
      ...options,
    });
    this.#log.info("image pulled", { reference, id });
    return id;
  }

  async take(source: BlobSource, digest: string, options: Parameters<ImageStore["take"]>[2]): Promise<string> {
    const top = await source.manifest(digest);
    return await takeImage(this.#containerd, this.#records, source, top, options.names ?? [], options);
  }

  tagged(name: string): Promise<TaggedImage | undefined> {
    return taggedImage(this.#containerd, this.#records, name);
  }

  offer(reference: string, platform: Platform): Promise<ImageOffer | undefined> {
    return offerImage(this.#containerd, this.#records, reference, platform);
  }

  source(reference: string, options: Parameters<ImageStore["source"]>[1]) {
    return registrySource(reference, { ...options, rules: this.#rules });
  }

  sink(reference: string, options: Parameters<ImageStore["sink"]>[1]): Promise<BlobSink> {
    return registrySink(reference, { ...options, rules: this.#rules });
  }

  async tags(repository: string, options: { auth?: RegistryAuth; signal?: AbortSignal }): Promise<string[]> {
    const all = { ...options, rules: this.#rules, log: this.#log, patient: true };
    return await tagsOf(parseReference(repository), all);
  }

  resolve(reference: string, options: { auth?: RegistryAuth; signal?: AbortSignal }): Promise<string> {
    return resolveTag(parseReference(reference), { ...this.#pullOptions, ...options });
  }

  distribution(reference: string, options: { auth?: RegistryAuth; signal?: AbortSignal }): Promise<Distribution> {
    return inspectDistribution(parseReference(reference), { ...options, rules: this.#rules, log: this.#log });
  }

  async push(reference: string, { platform, ...options }: Parameters<ImageStore["push"]>[1]): Promise<PushedTag> {
    const name = normalise(reference);
    const images = await this.#records.list();
    const found = images.find(({ references }) => references.includes(name));
    if (!found) throw notFound(`An image does not exist locally with the tag: ${familiar(name)}`);
    const image = platform ? await this.#imageFor({ image: found, name }, platform) : found;
    const index = found.indexes[name];
    await using _ = this.#records.holds.take([image.manifestDigest, index]);
    const pushed = await pushImage(this.#containerd, this.#records, image, name, {
      ...options,
      images,
      index,
      alone: platform !== undefined,
      rules: this.#rules,
      slots: this.#uploads,
      atOnce: this.#transfers.uploads,
    });
    this.#log.info("image pushed", { reference: name, digest: pushed.digest });
    return pushed;
  }

  async commit(options: CommitOptions): Promise<string> {
    const name = options.reference === undefined ? undefined : normalise(options.reference);
    const { image } = await this.#must(options.imageId);
    await using _ = this.#records.holds.take([image.manifestDigest]);
    const [upper, ...lower] = await this.#layersOf(options.containerId);
    if (upper === undefined) throw new Error(`container ${options.containerId} has no writable layer`);
    const id = await commitContainer(this.#containerd, this.#records, image, { ...options, upper, lower }, name);
    this.#log.info("container committed", { container: options.containerId, id });
    return id;
  }

  login(auth: RegistryAuth, signal?: AbortSignal): Promise<void> {
    return login(auth, signal, this.#rules);
  }
}

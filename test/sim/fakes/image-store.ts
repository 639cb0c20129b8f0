/** A host's images, and the runtime's `ImageStore` on top of them. */
import { digestPattern, normalise } from "../../../src/base/image-reference.ts";
import { formatPlatform, hostPlatform } from "../../../src/base/platform.ts";
import { type Clock, sleep } from "../../../src/base/time/clock.ts";
import { parseManifest } from "../../../src/runtime/images/manifest.ts";
import type { Image, ImageStore } from "../../../src/runtime/types.ts";
import { imageOf, repositoryIn, type SimImage, type SimRegistry } from "./registry.ts";

const DOWNLOAD_MS = 1_500;

export class HostImages {
  /** By id, full name and repo digest. `forTask`: only a task brought that name here. */
  readonly records = new Map<string, { image: SimImage; atMs: number; forTask: boolean }>();

  find(reference: string): SimImage | undefined {
    return this.records.get(digestPattern.test(reference) ? reference : normalise(reference))?.image;
  }

  put(image: SimImage, names: readonly string[], atMs: number, forTask = false): void {
    for (const name of [image.id, ...names.map((one) => normalise(one))]) {
      const isUsers = this.find(name)?.id === image.id && !this.records.get(name)?.forTask;
      this.records.set(name, { image, atMs, forTask: forTask && !isUsers });
    }
  }

  namesOf({ id }: SimImage): string[] {
    return [...this.records].flatMap(([name, { image }]) => (image.id === id && name !== id ? name : []));
  }

  removeAllBut(ids: ReadonlySet<string>): void {
    for (const [name, { image }] of this.records) if (!ids.has(image.id)) this.records.delete(name);
  }
}

export function imageStoreOf(images: HostImages, registry: SimRegistry, clock: Clock): ImageStore {
  const isFetched = (name: string) => images.records.get(name)?.forTask === true;
  const digestsOf = (image: SimImage, name: string) =>
    images.namesOf(image).filter((one) => one.startsWith(`${repositoryIn(name)}@`));
  const describe = (image: SimImage): Image => {
    const names = images.namesOf(image);
    const fetched = [image.id, ...names].filter(isFetched);
    return {
      ...hostPlatform(),
      id: image.id,
      references: names.filter((name) => !name.includes("@")),
      repoDigests: names.filter((name) => name.includes("@")),
      created: new Date(image.createdMs).toISOString(),
      config: { Volumes: Object.fromEntries(image.volumes.map((path) => [path, {}])) },
      size: 0,
      layers: [],
      history: [],
      ...(fetched.length > 0 && { fetched }),
    };
  };
  const store: Partial<ImageStore> = {
    list: async () => [...images.records].flatMap(([name, { image }]) => (name === image.id ? describe(image) : [])),
    async find(reference) {
      const image = images.find(reference);
      return image && describe(image);
    },
    async tagged(name) {
      const record = images.records.get(name);
      if (!record) return undefined;
      const fromRegistry = record.forTask || digestsOf(record.image, name).some((one) => !isFetched(one));
      return {
        variants: [{ id: record.image.id, platform: formatPlatform(hostPlatform()) }],
        taggedMs: record.atMs,
        fromRegistry,
        digests: fromRegistry ? [record.image.digest] : [],
      };
    },
    async distribution(reference, options) {
      const { digest } = await registry.resolve(clock, reference, options);
      return { descriptor: { digest, mediaType: "", size: 0 }, platforms: [hostPlatform()] };
    },
    async pull(reference, options) {
      const image = await registry.resolve(clock, reference, options);
      if (!images.find(image.id)) await sleep(clock, image.downloadMs ?? DOWNLOAD_MS, options.signal);
      images.put(image, [reference, `${repositoryIn(reference)}@${image.digest}`], clock.now(), options.forTask);
      return image.id;
    },
    async offer(reference) {
      const image = images.find(reference);
      if (!image || (reference !== image.id && digestsOf(image, reference).length === 0)) return undefined;
      return {
        top: image.digest,
        sizes: new Map([...image.blobs].map(([digest, { length }]) => [digest, length])),
        async *read(digest, offset) {
          yield image.blobs.get(digest)?.subarray(offset) ?? Buffer.alloc(0);
        },
        [Symbol.asyncDispose]: async () => {},
      };
    },
    async take(source, top, { names = [], forTask, signal }) {
      const { config } = parseManifest((await source.manifest(top)).bytes);
      await sleep(clock, DOWNLOAD_MS, signal);
      const parts = await Array.fromAsync(source.blob(config.digest, config.size));
      const image = imageOf(JSON.parse(Buffer.concat(parts).toString()));
      if (image.downloadMs) await sleep(clock, image.downloadMs - DOWNLOAD_MS, signal);
      images.put(image, names, clock.now(), forTask);
      return image.id;
    },
  };
  return store as ImageStore;
}

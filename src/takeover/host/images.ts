/** Copies images between the engines with `save` and `load`. Images that the target has are only given their names. */
import { join } from "node:path";
import { PassThrough } from "node:stream";
import { text } from "node:stream/consumers";
import { messageOf, notFound, SkeinError } from "../../base/errors.ts";
import { dict, str, struct } from "../../base/go-json.ts";
import { familiar, splitReference } from "../../base/image-reference.ts";
import { formatPlatform, normalPlatform, type Platform } from "../../base/platform.ts";
import { shortId } from "../../base/id.ts";
import { readFileIfAny, writeFileAtomic } from "../../base/storage/file.ts";
import { formatSize } from "../../base/size.ts";
import type { Image, ImageStore } from "../../runtime/types.ts";
import type { EngineClient } from "../engines/client.ts";
import {
  engineInfo,
  type InspectedContainer,
  type InventoryImage,
  imageLabel,
  inspectedName,
  listedImage,
  listImages,
} from "../inventory.ts";
import { readImageIds, writeImageIds } from "../journal.ts";
import type { TakeoverOutput } from "../output.ts";
import { inspectDockerImage, unpublishedDigests } from "./containerd-images.ts";
import { flush } from "./files.ts";
import { flattenContainer, flattenImage } from "./flatten.ts";

/** The listed images, and the intermediate ones that `used` names. */
async function imagesOf(client: EngineClient, used: readonly string[]): Promise<InventoryImage[]> {
  const images = await listImages(client);
  // containerd's store lists an image's digest in only one of its repositories.
  for (const image of images) {
    const inspected = (await client.find(`/images/${image.Id}/json`, listedImage))?.RepoDigests ?? [];
    image.RepoDigests = [...new Set([...image.RepoDigests, ...inspected.filter((name) => name.includes("@sha256:"))])];
  }
  const listed = new Set(images.map(({ Id }) => Id));
  for (const id of new Set(used.filter((usedId) => !listed.has(usedId)))) {
    const image = await client.find(`/images/${id}/json`, listedImage);
    if (image) images.push(image);
  }
  return images;
}

/** Calls `copy` for each image, with a line of progress. */
async function copyEach(
  images: readonly InventoryImage[],
  out: TakeoverOutput,
  copy: (image: InventoryImage) => Promise<void>,
): Promise<void> {
  for (const [index, image] of images.entries()) {
    out.say(`  [${index + 1}/${images.length}] ${imageLabel(image)} (${formatSize(image.Size)})`);
    try {
      await copy(image);
    } catch (error) {
      throw new SkeinError("internal", `failed to copy the image ${imageLabel(image)}: ${messageOf(error)}`, {
        hint: "fix the cause, or remove the image, and repeat the command",
      });
    }
  }
}

/** Copies an image, or one platform of it, and returns its ID in Skein. `select` is passed to the store's `load`. */
async function transfer(
  docker: EngineClient,
  id: string,
  store: ImageStore,
  platform?: Platform,
  select: readonly Platform[] = [],
): Promise<string> {
  const query = new URLSearchParams({ names: id, ...(platform && { platform: JSON.stringify(platform) }) });
  const [loaded = ""] = await store.load(await docker.send("GET", `/images/get?${query}`), undefined, select);
  const image = await store.find(loaded);
  if (!image) throw notFound("Docker's archive contains no image");
  return image.id;
}

/** Copies one image from Docker to Skein, and returns its ID in Skein. Returns undefined if Docker does not have it. */
async function copyImage(
  docker: EngineClient,
  id: string,
  store: ImageStore,
  out: TakeoverOutput,
): Promise<string | undefined> {
  // Docker is in use, so the image may have been removed since it was listed.
  const image = await inspectDockerImage(docker, id);
  if (!image) return undefined;
  const [first] = image.variants;
  // A load that selects a platform keeps the original manifest, which other nodes need to fetch the image by its digest.
  const select = first?.manifest === image.id ? [normalPlatform(first.platform)] : [];
  try {
    // Docker's archive describes this host's platform if the index lists it, even if another one was pulled.
    return await transfer(docker, id, store, image.isPartial ? first?.platform : undefined, select);
  } catch (error) {
    if (!/is missing|content digest .* not found/.test(messageOf(error))) throw error;
    out.say("    Docker cannot save all its layers, so its files are copied as one layer");
    return await flattenImage(docker, id, store);
  }
}

/**
 * Copies the other platforms of multi-platform images that containers were created from, and lists them in `ids` under
 * those containers. Returns their number.
 */
async function copyUsedVariants(
  docker: EngineClient,
  used: readonly string[],
  store: ImageStore,
  ids: Record<string, string>,
  out: TakeoverOutput,
): Promise<number> {
  const find = await store.finder();
  let copied = 0;
  for (const id of new Set(used)) {
    const variants = (await inspectDockerImage(docker, id))?.variants ?? [];
    for (const { platform, containers } of variants.length > 1 ? variants : []) {
      const isCopy = (image: Image | undefined) => image && isSamePlatform(image, platform);
      const lacking = containers.filter((container) => !isCopy(find(ids[container] ?? ids[id] ?? id)));
      if (lacking.length === 0) continue;
      out.say(`  ${formatPlatform(platform)} of ${shortId(id.replace("sha256:", ""))}`);
      const copy = await transfer(docker, id, store, platform);
      for (const container of lacking) ids[container] = copy;
      copied++;
    }
  }
  return copied;
}

const isSamePlatform = (a: Image, b: Platform): boolean =>
  formatPlatform(normalPlatform(a)) === formatPlatform(normalPlatform(b));

/** Returns the number of images that were copied. */
export async function copyImagesToSkein(
  docker: EngineClient,
  used: readonly string[],
  store: ImageStore,
  dataRoot: string,
  out: TakeoverOutput,
): Promise<number> {
  const images = await imagesOf(docker, used);
  const ids = readImageIds(dataRoot);
  const had = await store.finder();
  const missing = images.filter(({ Id }) => !had(ids[Id] ?? Id));
  await copyEach(missing, out, async ({ Id }) => {
    const id = await copyImage(docker, Id, store, out);
    if (id === undefined) return;
    ids[Id] = id;
    writeImageIds(dataRoot, ids);
  });
  const variants = await copyUsedVariants(docker, used, store, ids, out);
  const find = await store.finder();
  const digests = images.flatMap(({ RepoDigests }) => RepoDigests);
  const unpublished = await unpublishedDigests(await docker.get("/info", engineInfo), digests);
  for (const { Id, RepoTags, RepoDigests } of images) {
    const id = find(ids[Id] ?? Id)?.id;
    if (id === undefined) continue;
    ids[Id] = id;
    for (const tag of RepoTags) if (find(tag)?.id !== id) await store.tag(id, tag);
    for (const digest of RepoDigests)
      if (find(digest)?.id !== id) await store.addDigest(id, digest, !unpublished.has(digest));
  }
  // containerd does not sync the layers that it unpacks.
  if (missing.length + variants > 0) flush(dataRoot);
  writeImageIds(dataRoot, ids);
  return missing.length;
}

/** Gives each stopped container whose image was removed by force an image of its own files. */
export async function replaceRemovedImages(
  docker: EngineClient,
  containers: readonly InspectedContainer[],
  store: ImageStore,
  dataRoot: string,
  out: TakeoverOutput,
): Promise<void> {
  const ids = readImageIds(dataRoot);
  const find = await store.finder();
  for (const container of containers.filter(({ Image }) => !find(ids[Image] ?? Image))) {
    out.say(`  the image of ${inspectedName(container)} was removed, so its files are copied as one layer`);
    ids[container.Id] = await flattenContainer(docker, container.Id, store);
    writeImageIds(dataRoot, ids);
  }
}

const loadMessage = struct({ stream: str, error: str });

async function loadIntoDocker(docker: EngineClient, archive: PassThrough): Promise<string> {
  const lines = (await text(await docker.send("POST", "/images/load?quiet=1", archive))).trim().split("\n");
  const messages = lines.map((line) => loadMessage(JSON.parse(line), ""));
  const id = /^Loaded image ID: (\S+)/m.exec(messages.map(({ stream }) => stream).join(""))?.[1];
  if (id === undefined) throw new Error(messages.find(({ error }) => error)?.error ?? "Docker loaded no image");
  return id;
}

export const listedOf = ({ id, references, repoDigests, size }: Image): InventoryImage => ({
  Id: id,
  RepoTags: references.map(familiar),
  RepoDigests: repoDigests.map(familiar),
  Size: size,
});

/** Copies the images that Docker lacks, and applies Skein's tags. Returns Docker's version of each, by Skein's ID. */
export async function copyImagesToDocker(
  store: ImageStore,
  docker: EngineClient,
  dataRoot: string,
  out: TakeoverOutput,
): Promise<Map<string, InventoryImage>> {
  const images = (await store.list()).filter(({ hidden }) => !hidden).map(listedOf);
  const ids = readImageIds(dataRoot);
  const copies = Map.groupBy(Object.keys(ids), (id) => ids[id]);
  const idOf = async (ref: string) => (await docker.find(`/images/${ref}/json`, listedImage))?.Id;
  const found = new Map<string, InventoryImage>();
  for (const image of images) {
    for (const Id of [...(copies.get(image.Id) ?? []), image.Id]) {
      if (!found.has(image.Id) && (await idOf(Id))) found.set(image.Id, { ...image, Id });
    }
  }
  const missing = images.filter(({ Id }) => !found.has(Id));
  await copyEach(missing, out, async (image) => {
    const archive = new PassThrough();
    const saved = store.save([image.Id], archive).catch((error) => archive.destroy(error));
    const Id = await loadIntoDocker(docker, archive).finally(() => archive.destroy());
    await saved;
    found.set(image.Id, { ...image, Id });
    ids[Id] = image.Id;
    writeImageIds(dataRoot, ids);
  });
  for (const { Id, RepoTags } of found.values()) {
    for (const name of RepoTags) {
      const { repository: repo, tag } = splitReference(name);
      // Several Docker images map to one Skein image if only their manifests differ. A tag on any of them can stay.
      const current = await idOf(name);
      if (current === Id || (current !== undefined && ids[current] !== undefined && ids[current] === ids[Id])) continue;
      await docker.call("POST", `/images/${Id}/tag?${new URLSearchParams({ repo, tag })}`);
    }
  }
  const tags = new Set(images.flatMap(({ RepoTags }) => RepoTags));
  for (const name of (await listImages(docker)).flatMap(({ RepoTags }) => RepoTags))
    if (!tags.has(name)) out.say(`  Docker keeps ${name}, which was removed under Skein`);
  return found;
}

const repositoriesFile = struct({ Repositories: dict(dict(str)) });

/**
 * Adds the images' digests to the name table of Docker's own image store, which the API cannot do. Services are pinned
 * by digest, and would need their registry otherwise. dockerd must be stopped.
 */
export function addDockerDigests(root: string, driver: string, images: Iterable<InventoryImage>): void {
  const path = join(root, "image", driver, "repositories.json");
  const stored = readFileIfAny(path);
  if (stored === undefined) return;
  const { Repositories } = repositoriesFile(JSON.parse(stored), "");
  for (const { Id, RepoDigests } of images) {
    for (const name of RepoDigests) {
      const { repository } = splitReference(name);
      Repositories[repository] = { [name]: Id, ...Repositories[repository] };
    }
  }
  writeFileAtomic(path, JSON.stringify({ ...JSON.parse(stored), Repositories }));
}

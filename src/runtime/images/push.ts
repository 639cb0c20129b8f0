/** `docker push`: layers that the repository lacks, then configuration and manifest. */

import { Readable } from "node:stream";
import { inParallel, type Semaphore } from "../../base/async.ts";
import { notFound, SkeinError } from "../../base/errors.ts";
import type { Containerd } from "../containerd/client.ts";
import { RegistryClient } from "../registry/client.ts";
import type { RegistryRules } from "../registry/registry-config.ts";
import { hasBlob, mountBlob, putBlob, putManifest, putUnknown } from "../registry/upload.ts";
import type { Progress, PushedTag, RegistryAuth } from "../types.ts";
import { type Descriptor, readBlob, readBytes, sha256 } from "./content.ts";
import { type Manifest, type ManifestDescriptor, mediaTypes, parseManifest } from "./manifest.ts";
import { isCompressed, knownCompressed, LayerCompression, withOthers } from "./compressed-layers.ts";
import type { Records, StoredImage } from "./records.ts";
import { parseReference, type Reference, repositoryOf } from "../../base/image-reference.ts";
import { membersOf } from "./multi-platform.ts";

/** Bytes between two lines of progress. */
const STRIDE = 512 * 1024;
/** Of the repositories that may have a layer so many are asked, as by Docker. */
const MOUNT_TRIES = 3;

export interface PushOptions {
  readonly auth?: RegistryAuth;
  readonly onProgress?: (progress: Progress) => void;
  readonly signal?: AbortSignal;
  readonly rules?: RegistryRules;
  /** The digest of the index that the name stands for. */
  readonly index: string | undefined;
  /** Without the other platforms of that. */
  readonly alone?: boolean;
  /** All that are here: they tell which other repositories have a layer. */
  readonly images: readonly StoredImage[];
  /** For uploads of layers, of all pushes together. */
  readonly slots: Semaphore;
  /** How many they are at a time. */
  readonly atOnce: number;
}

/** Pushes `image` as `name`, a full name with a tag. */
export async function pushImage(
  containerd: Containerd,
  records: Records,
  image: StoredImage,
  name: string,
  options: PushOptions,
): Promise<PushedTag> {
  const say = options.onProgress ?? (() => {});
  const reference = parseReference(name);
  const client = new RegistryClient(reference, { ...options, actions: "pull,push", patient: true });
  await client.connect();
  const known = options.index;
  const index = options.alone || known === undefined ? undefined : await membersOf(containerd, known);
  const top = await readBytes(containerd, image.manifestDigest);
  if (!top) throw notFound(`the manifest of ${image.id} is gone`);
  const own = {
    digest: image.manifestDigest,
    mediaType: image.manifest.mediaType ?? mediaTypes.ociManifest,
    bytes: top,
  };
  const manifests = index ? await Promise.all(index.members.map((one) => readManifest(containerd, one))) : [own];

  const layers = uniqueLayers(manifests.map(({ bytes }) => parseManifest(bytes))).map((layer) => {
    const place = image.manifest.layers.findIndex(({ digest }) => digest === layer.digest);
    return { layer, id: shown(image.layers[place] ?? layer.digest) };
  });
  // Docker lists the topmost first.
  for (const { id } of layers.toReversed()) say({ status: "Preparing", progressDetail: {}, id });
  for (const { id } of layers.toReversed().slice(options.atOnce)) say({ status: "Waiting", progressDetail: {}, id });
  /** Layers that the registry has in another form. */
  const packed = new Map<string, Descriptor>();
  // An attestation names a manifest by its digest, and so its layers as they are.
  const isAttested = index?.members.some(({ platform }) => !platform || platform.os === "unknown");
  const push = async ({ layer, id }: (typeof layers)[number]) => {
    const packs = !isAttested && !isCompressed(layer);
    const known = packs ? await knownCompressed(containerd, layer) : layer;
    const status = known && (await withoutUpload(client, known.digest, othersWith(layer, options.images, reference)));
    if (known && status) {
      if (packs) packed.set(layer.digest, known);
      say({ status, progressDetail: {}, id });
      return;
    }
    say({ status: "Pushing", progressDetail: { current: 0, total: layer.size }, id });
    let told = 0;
    const open = () =>
      counted(readBlob(containerd, layer.digest, options.signal), (current) => {
        if (current - told < STRIDE && current < layer.size) return;
        told = current;
        say({ status: "Pushing", progressDetail: { current, total: layer.size }, id });
      });
    if (packs) {
      const packing = new LayerCompression(layer, open);
      await putUnknown(
        client,
        layer.digest,
        () => packing.open(),
        () => packing.sent.digest,
      );
      packed.set(layer.digest, packing.sent);
      await packing.note(containerd);
    } else await putBlob(client, layer, open);
    say({ status: "Pushed", progressDetail: {}, id });
  };
  await inParallel(layers.toReversed(), layers.length, (layer) => options.slots.run(() => push(layer)));
  /** Manifests that name such layers. */
  const members = new Map<string, Descriptor>();
  for (const { bytes, digest, mediaType } of manifests) {
    const { config } = parseManifest(bytes);
    if (!(await hasBlob(client, config.digest))) {
      await putBlob(client, config, () => Readable.from(readBlob(containerd, config.digest, options.signal)));
    }
    if (!index) continue;
    const sent = withOthers(bytes, "layers", packed);
    const member = { digest: sha256(sent), mediaType };
    await put(client, member.digest, { ...member, bytes: sent });
    if (sent !== bytes) members.set(digest, { ...member, size: sent.length });
  }
  const tag = reference.tag ?? "latest";
  const bytes = index ? withOthers(index.bytes, "manifests", members) : withOthers(own.bytes, "layers", packed);
  const digest = sha256(bytes);
  await put(client, tag, { bytes, digest, mediaType: (index ?? own).mediaType });
  const target = { mediaType: own.mediaType, digest: own.digest, size: top.length };
  await records.changing.run(image.id, async () => {
    // One that was removed meanwhile does not come back.
    if (!(await records.get(image.id))) return;
    await records.point(`${repositoryOf(reference)}@${digest}`, image.id, target, undefined, index && known);
  });
  return { tag, digest, size: bytes.length };
}

/** Other repositories of the same registry from which an image with this layer came, or to which one went. */
function othersWith(layer: Descriptor, images: readonly StoredImage[], target: Reference): string[] {
  const paths = images
    .filter(({ manifest }) => manifest.layers.some(({ digest }) => digest === layer.digest))
    .flatMap(({ repoDigests }) => repoDigests.map((name) => parseReference(name)))
    .filter(({ domain, path }) => domain === target.domain && path !== target.path)
    .map(({ path }) => path);
  return [...new Set(paths)].slice(0, MOUNT_TRIES);
}

/** How the repository has a blob that is not sent, in Docker's words; undefined where it has to be. */
async function withoutUpload(client: RegistryClient, digest: string, others: string[]): Promise<string | undefined> {
  if (await hasBlob(client, digest)) return "Layer already exists";
  for (const from of others) if (await mountBlob(client, digest, from)) return `Mounted from ${from}`;
  return undefined;
}

interface Document {
  readonly digest: string;
  readonly mediaType: string;
  readonly bytes: Buffer;
}

async function readManifest(containerd: Containerd, { digest, mediaType }: Descriptor): Promise<Document> {
  const bytes = await readBytes(containerd, digest);
  if (!bytes) throw notFound(`the manifest ${digest} is gone`);
  return { digest, mediaType, bytes };
}

async function put(client: RegistryClient, tag: string, { bytes, digest, mediaType }: Document): Promise<void> {
  const answer = await putManifest(client, tag, bytes, mediaType);
  if (answer !== digest) {
    throw new SkeinError("internal", `the registry answers with digest ${answer}, not ${digest}`);
  }
}

const uniqueLayers = (manifests: readonly Manifest[]): ManifestDescriptor[] => [
  ...new Map(manifests.flatMap(({ layers }) => layers.map((layer) => [layer.digest, layer] as const))).values(),
];

function counted(source: AsyncIterable<Uint8Array>, onBytes: (sent: number) => void): Readable {
  async function* count(): AsyncGenerator<Uint8Array> {
    let sent = 0;
    for await (const chunk of source) {
      yield chunk;
      sent += chunk.length;
      onBytes(sent);
    }
  }
  return Readable.from(count());
}

const shown = (digest: string): string => digest.slice("sha256:".length, "sha256:".length + 12);

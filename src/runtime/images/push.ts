/** Implements `docker push`: uploads the layers that the repository lacks, then the configuration and the manifest. */

import { Readable } from "node:stream";
import { inParallel, type Semaphore } from "../../base/async.ts";
import { notFound, SkeinError } from "../../base/errors.ts";
import { parseReference, type Reference, repositoryOf } from "../../base/image-reference.ts";
import { type Containerd, withLease } from "../containerd/client.ts";
import { ifFound } from "../containerd/errors.ts";
import { RegistryClient } from "../registry/client.ts";
import type { RegistryRules } from "../registry/registry-config.ts";
import { hasBlob, mountBlob, putBlob, putManifest, putUnknown } from "../registry/upload.ts";
import type { Progress, PushedTag, RegistryAuth } from "../types.ts";
import { isCompressed, knownCompressed, LayerCompression, withOthers } from "./compressed-layers.ts";
import { type Descriptor, gcLabels, readBlob, readBytes, sha256, SOURCE_LABEL } from "./content.ts";
import { type Manifest, type ManifestDescriptor, mediaTypes, parseManifest } from "./manifest.ts";
import { membersOf } from "./multi-platform.ts";
import type { Records, StoredImage } from "./records.ts";
import { writeBytes } from "./write.ts";
import { verifyManifests } from "./verify-layers.ts";

/** Bytes between progress messages. */
const STRIDE = 512 * 1024;
/** As in Docker, a cross-repository mount is tried from at most this many repositories. */
const MOUNT_TRIES = 3;

export interface PushOptions {
  readonly auth?: RegistryAuth;
  readonly onProgress?: (progress: Progress) => void;
  readonly signal?: AbortSignal;
  readonly rules?: RegistryRules;
  /** The digest of the index that the name refers to. */
  readonly index: string | undefined;
  /** Push only this platform, without the index. */
  readonly alone?: boolean;
  /** All local images, used to find other repositories that have a layer. */
  readonly images: readonly StoredImage[];
  /** Limits concurrent layer uploads across all pushes. */
  readonly slots: Semaphore;
  /** The capacity of `slots`. The layers beyond this number are reported as waiting. */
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
  const report = options.onProgress ?? (() => {});
  const reference = parseReference(name);
  const client = new RegistryClient(reference, { ...options, actions: "pull,push", patient: true });
  await client.connect();
  const known = options.index;
  const index = options.alone || known === undefined ? undefined : await membersOf(containerd, known);
  const top = await readBytes(containerd, image.manifestDigest);
  if (!top) throw notFound(`the manifest of ${image.id} is missing`);
  const own = {
    digest: image.manifestDigest,
    mediaType: image.manifest.mediaType ?? mediaTypes.ociManifest,
    bytes: top,
  };
  const manifests = index ? await Promise.all(index.members.map((member) => readManifest(containerd, member))) : [own];
  await verifyManifests(containerd, manifests);

  const layers = uniqueLayers(manifests.map(({ bytes }) => parseManifest(bytes))).map((layer) => {
    const place = image.manifest.layers.findIndex(({ digest }) => digest === layer.digest);
    return { layer, id: shown(image.layers[place] ?? layer.digest) };
  });
  // Docker lists the topmost layer first.
  for (const { id } of layers.toReversed()) report({ status: "Preparing", progressDetail: {}, id });
  for (const { id } of layers.toReversed().slice(options.atOnce)) report({ status: "Waiting", progressDetail: {}, id });
  /** Compressed forms of layers, by uncompressed digest. */
  const packed = new Map<string, Descriptor>();
  // An attestation references a manifest by digest, so attested layers must be pushed unchanged.
  const isAttested = index?.members.some(({ platform }) => !platform || platform.os === "unknown");
  const push = async ({ layer, id }: (typeof layers)[number]) => {
    const packs = !isAttested && !isCompressed(layer);
    const earlier = packs ? await knownCompressed(containerd, layer) : undefined;
    const known = packs ? earlier?.descriptor : layer;
    const status =
      known &&
      (await withoutUpload(client, known.digest, await othersWith(containerd, layer, options.images, reference)));
    if (known && status) {
      if (packs) packed.set(layer.digest, known);
      report({ status, progressDetail: {}, id });
      return;
    }
    report({ status: "Pushing", progressDetail: { current: 0, total: layer.size }, id });
    let reported = 0;
    const open = () =>
      counted(readBlob(containerd, layer.digest, options.signal), (current) => {
        if (current - reported < STRIDE && current < layer.size) return;
        reported = current;
        report({ status: "Pushing", progressDetail: { current, total: layer.size }, id });
      });
    if (packs) {
      const packing = new LayerCompression(layer, open, earlier?.method);
      await putUnknown(
        client,
        layer.digest,
        () => packing.open(),
        () => packing.sent.digest,
      );
      packed.set(layer.digest, packing.sent);
      await packing.note(containerd);
    } else await putBlob(client, layer, open);
    report({ status: "Pushed", progressDetail: {}, id });
  };
  await inParallel(layers.toReversed(), layers.length, (layer) => options.slots.run(() => push(layer)));
  /** Manifests that were rewritten to reference compressed layers. */
  const members = new Map<string, Descriptor>();
  const sentMembers: Buffer[] = [];
  for (const { bytes, digest, mediaType } of manifests) {
    const { config } = parseManifest(bytes);
    if (!(await hasBlob(client, config.digest))) {
      await putBlob(client, config, () => Readable.from(readBlob(containerd, config.digest, options.signal)));
    }
    if (!index) continue;
    const sent = withOthers(bytes, "layers", packed);
    const member = { digest: sha256(sent), mediaType };
    await put(client, member.digest, { ...member, bytes: sent });
    sentMembers.push(sent);
    if (sent !== bytes) members.set(digest, { ...member, size: sent.length });
  }
  const tag = reference.tag ?? "latest";
  const bytes = index ? withOthers(index.bytes, "manifests", members) : withOthers(own.bytes, "layers", packed);
  const digest = sha256(bytes);
  await put(client, tag, { bytes, digest, mediaType: (index ?? own).mediaType });
  const target = { mediaType: own.mediaType, digest: own.digest, size: top.length };
  await records.changing.run(image.id, async () => {
    // Do not recreate an image that was removed during the push.
    if (!(await records.get(image.id))) return;
    await withLease(containerd, async (lease) => {
      // Other nodes need the pushed manifests to verify the image by its digest. A failure to store them, as on a full
      // disk, is ignored, because the registry already has the image.
      await Promise.allSettled([
        ...sentMembers.map((member) => writeBytes(containerd, member, { lease })),
        writeBytes(containerd, bytes, { lease, labels: gcLabels.index(sentMembers.map(sha256)) }),
      ]);
      await records.point(`${repositoryOf(reference)}@${digest}`, image.id, target, lease, index && known);
    });
  });
  return { tag, digest, size: bytes.length };
}

/** Other repositories in the same registry that an image with this layer was pulled from or pushed to. */
async function othersWith(
  containerd: Containerd,
  layer: Descriptor,
  images: readonly StoredImage[],
  target: Reference,
): Promise<string[]> {
  const blob = await ifFound(containerd.content.info({ digest: layer.digest }, containerd.call()));
  const paths = images
    .filter(({ manifest }) => manifest.layers.some(({ digest }) => digest === layer.digest))
    .flatMap(({ repoDigests }) => repoDigests)
    .concat(blob?.info?.labels[SOURCE_LABEL] ?? [])
    .map((name) => parseReference(name))
    .filter(({ domain, path }) => domain === target.domain && path !== target.path)
    .map(({ path }) => path);
  return [...new Set(paths)].slice(0, MOUNT_TRIES);
}

/** Returns Docker's status text if the blob exists or can be mounted, or undefined if it must be uploaded. */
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
  if (!bytes) throw notFound(`the manifest ${digest} is missing`);
  return { digest, mediaType, bytes };
}

async function put(client: RegistryClient, tag: string, { bytes, digest, mediaType }: Document): Promise<void> {
  const returned = await putManifest(client, tag, bytes, mediaType);
  if (returned !== digest) {
    throw new SkeinError("internal", `the registry returned digest ${returned}, not ${digest}`);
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

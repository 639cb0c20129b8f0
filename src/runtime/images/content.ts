/** Blobs in containerd's content store: digests, garbage collection labels and reading. Writing is in `write.ts`. */
import { createHash } from "node:crypto";
import { paced } from "../../base/bulk.ts";
import { invalid } from "../../base/errors.ts";
import { type Containerd, SNAPSHOTTER } from "../containerd/client.ts";
import { ifFound } from "../containerd/errors.ts";
import { openBlob } from "./blob-files.ts";

export interface Descriptor {
  readonly mediaType: string;
  readonly digest: string;
  readonly size: number;
}

export const sha256 = (bytes: Uint8Array): string => `sha256:${createHash("sha256").update(bytes).digest("hex")}`;

/** Labels that declare a blob's references to the garbage collector. */
export const gcLabels = {
  /** A manifest's config and layers. */
  manifest: (config: string, layers: readonly string[]): Record<string, string> => ({
    "containerd.io/gc.ref.content.config": config,
    ...Object.fromEntries(layers.map((digest, index) => [`containerd.io/gc.ref.content.l.${index}`, digest])),
  }),
  /** The manifests of an index. */
  index: (manifests: readonly string[]): Record<string, string> =>
    Object.fromEntries(manifests.map((digest, place) => [`containerd.io/gc.ref.content.m.${place}`, digest])),
  /** A config's unpacked root file system. */
  snapshot: (chainId: string): Record<string, string> => ({
    [`containerd.io/gc.ref.snapshot.${SNAPSHOTTER}`]: chainId,
  }),
};

export async function addLabels(containerd: Containerd, digest: string, labels: Record<string, string>): Promise<void> {
  const paths = Object.keys(labels).map((key) => `labels.${key}`);
  await containerd.content.update({ info: { digest, labels }, updateMask: { paths } }, containerd.call());
}

/** The label in which a compressed layer records its diff id, which is the digest of its uncompressed content. */
export const DIFF_ID_LABEL = "skein.diff-id";

/** The label in which a layer of a build's base records its repository, from which a push can mount it. */
export const SOURCE_LABEL = "skein.source";

/** Labels a compressed layer with its diff id. The label is only a cache, so a failure to write it is ignored. */
export async function recordDiffId(containerd: Containerd, digest: string, diffId: string): Promise<void> {
  if (digest !== diffId) await addLabels(containerd, digest, { [DIFF_ID_LABEL]: diffId }).catch(() => {});
}

/** Streams a blob, directly from its file if containerd is managed by Skein. */
export async function* readBlob(
  containerd: Containerd,
  digest: string,
  signal?: AbortSignal,
  start = 0,
): AsyncGenerator<Uint8Array> {
  const file = containerd.files && (await openBlob(containerd.files, digest));
  if (file) {
    yield* paced<Buffer>(file.createReadStream({ start, highWaterMark: READ_SIZE, ...(signal && { signal }) }));
    return;
  }
  const call = containerd.call(signal ? { signal } : undefined);
  for await (const { data } of paced(containerd.content.read({ digest, offset: BigInt(start) }, call))) yield data;
}

/** Larger buffers outlive two scavenges, and are then freed only by a full garbage collection. */
const READ_SIZE = 512 * 1024;
export const MAX_STORED_DOCUMENT = 32 * 1024 * 1024;

/** Reads a small blob into memory; undefined if it does not exist. */
export async function readBytes(containerd: Containerd, digest: string): Promise<Buffer | undefined> {
  const parts: Uint8Array[] = [];
  let size = 0;
  const done = await ifFound(
    (async () => {
      for await (const { data } of containerd.content.read({ digest }, containerd.call())) {
        size += data.length;
        if (size > MAX_STORED_DOCUMENT) throw invalid(`document ${digest} is too large`);
        parts.push(data);
      }
      return true;
    })(),
  );
  return done ? Buffer.concat(parts) : undefined;
}

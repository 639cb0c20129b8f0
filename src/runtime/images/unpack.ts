/** Unpacks layers from the content store into snapshots. */
import { invalid, notImplemented } from "../../base/errors.ts";
import { grpcCodeOf, grpcMessageOf, status } from "../../base/grpc/grpc.ts";
import { hexId } from "../../base/id.ts";
import { type Containerd, type Lease, SNAPSHOTTER } from "../containerd/client.ts";
import { explainLayerError } from "../layer-storage.ts";
import { commitChain, takeChain } from "./chains.ts";
import { type Descriptor, recordDiffId } from "./content.ts";
import { withDiskSpaceGuard } from "./disk-space.ts";
import { chainIds, mediaTypes } from "./manifest.ts";
import { type Compression, compressionOf } from "./sniff.ts";

/** Enough bytes to detect the compression. */
const HEAD = 16;

interface UnpackOptions {
  readonly diffIds?: readonly string[];
  /** For layers that are still downloading: resolves when the layer at this index is in the content store. */
  readonly arrived?: (index: number) => Promise<unknown>;
  readonly onLayer?: (layer: Descriptor, done: boolean) => void;
}

/**
 * Unpacks the layers in order, verifies each against its diff id if given, and returns the diff ids. Snapshots are
 * named by chain id, so existing ones are leased and reused without reading their blobs; see `verify-layers.ts`.
 */
export async function unpack(
  containerd: Containerd,
  layers: readonly Descriptor[],
  lease: Lease,
  options: UnpackOptions = {},
): Promise<string[]> {
  const { diffIds } = options;
  if (diffIds && diffIds.length !== layers.length) {
    throw invalid(`invalid image: ${layers.length} layers, but ${diffIds.length} diff ids`);
  }
  const done: string[] = [];
  for (const [index, layer] of layers.entries()) {
    await options.arrived?.(index);
    options.onLayer?.(layer, false);
    done.push(await unpackLayer(containerd, layer, done, diffIds?.[index], lease));
    options.onLayer?.(layer, true);
  }
  return done;
}

/** Reports an unreadable archive as invalid input, without containerd's internal paths. */
function unpackError(error: unknown): unknown {
  if (grpcCodeOf(error) !== status.UNKNOWN) return error;
  const why = grpcMessageOf(error)
    .replace(/mount callback failed on \S+: /, "")
    .replace(/\/\S*\/containerd-mount\d+(?=\/|\s|:)/g, "");
  return /no space left|input\/output error/i.test(why) ? error : invalid(`failed to unpack layer: ${why}`);
}

async function unpackLayer(
  containerd: Containerd,
  layer: Descriptor,
  below: readonly string[],
  diffId: string | undefined,
  lease: Lease,
): Promise<string> {
  const { snapshots, diff } = containerd;
  const call = containerd.call({ lease });
  const parent = chainIds(below).at(-1) ?? "";
  if (diffId !== undefined && (await takeChain(containerd, chainIds([...below, diffId]).at(-1) ?? "", lease)))
    return diffId;
  const mediaType = await kindOf(containerd, layer);
  const key = `extract-${hexId().slice(0, 24)}`;
  const { mounts } = await snapshots.prepare({ snapshotter: SNAPSHOTTER, key, parent }, call);
  try {
    const { applied } = await withDiskSpaceGuard(containerd.diskSpace, (signal) =>
      diff
        .apply({ diff: { ...layer, mediaType, size: BigInt(layer.size) }, mounts }, containerd.call({ lease, signal }))
        .catch((error) => Promise.reject(explainLayerError(unpackError(error), mounts[0]?.options ?? []))),
    );
    const actual = applied?.digest ?? "";
    if (diffId !== undefined && actual !== diffId) {
      throw invalid(`wrong diff id calculated on extraction: ${actual} instead of ${diffId}`);
    }
    await Promise.all([
      commitChain(containerd, key, chainIds([...below, actual]).at(-1) ?? "", lease),
      recordDiffId(containerd, layer.digest, actual),
    ]);
    return actual;
  } catch (error) {
    await snapshots.remove({ snapshotter: SNAPSHOTTER, key }, call).catch(() => {});
    throw error;
  }
}

/** The media types that containerd can unpack. */
const unpackable: Partial<Record<Compression, string>> = {
  none: mediaTypes.ociLayer,
  gzip: mediaTypes.ociLayerGzip,
  zstd: mediaTypes.ociLayerZstd,
};

/** Detects a blob's compression from its magic bytes. */
export async function compressionIn(
  containerd: Containerd,
  { digest, size }: Pick<Descriptor, "digest" | "size">,
): Promise<Compression> {
  const head: Uint8Array[] = [];
  const first = { digest, offset: 0n, size: BigInt(Math.min(size, HEAD)) };
  for await (const { data } of containerd.content.read(first, containerd.call())) head.push(data);
  return compressionOf(Buffer.concat(head));
}

/** Derives a layer's media type from its content, because builders declare zstd layers under any media type. */
async function kindOf(containerd: Containerd, layer: Descriptor): Promise<string> {
  const kind = await compressionIn(containerd, layer);
  const mediaType = unpackable[kind];
  if (!mediaType) throw notImplemented(`layers compressed with ${kind}`);
  return mediaType;
}

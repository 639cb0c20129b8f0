/**
 * Compresses layers during a push. Locally built layers are stored uncompressed. Like Docker, Skein pushes them
 * gzipped: they shrink to a third, and some registries accept nothing else. The compressed digest is recorded in a
 * label, so that a later push can check for the blob without compressing it again.
 *
 * The result is not stored. It would be a third copy whenever the build cache or another image needs the plain
 * archive, and compressing in `load` would double that command's time.
 */
import { createHash } from "node:crypto";
import { Readable } from "node:stream";
import type { Containerd, Lease } from "../containerd/client.ts";
import { ifFound } from "../containerd/errors.ts";
import { addLabels, type Descriptor } from "./content.ts";
import { type GzipMethod, gzipped } from "./gzip.ts";
import { mediaTypes } from "./manifest.ts";
import { takeExisting } from "./write.ts";

/** Label of the uncompressed blob: the digest, size and method of its compressed form. Earlier versions wrote no method. */
const COMPRESSED_LABEL = "skein.packed";

const compressedTypes: Readonly<Record<string, string>> = {
  [mediaTypes.dockerLayer]: mediaTypes.dockerLayerGzip,
  [mediaTypes.ociLayer]: mediaTypes.ociLayerGzip,
};

export const isCompressed = ({ mediaType }: Pick<Descriptor, "mediaType">): boolean =>
  compressedTypes[mediaType] === undefined;

const compressedType = ({ mediaType }: Pick<Descriptor, "mediaType">): string =>
  compressedTypes[mediaType] ?? mediaType;

export interface CompressedForm {
  readonly descriptor: Descriptor;
  readonly method: GzipMethod;
}

/** The compressed form recorded by an earlier push, if any. */
export async function knownCompressed(
  containerd: Containerd,
  layer: Omit<Descriptor, "size">,
): Promise<CompressedForm | undefined> {
  const found = await ifFound(containerd.content.info({ digest: layer.digest }, containerd.call()));
  const [digest, size, method] = found?.info?.labels[COMPRESSED_LABEL]?.split(" ") ?? [];
  if (!digest || !size) return undefined;
  return {
    descriptor: { mediaType: compressedType(layer), digest, size: Number(size) },
    method: method === "adaptive" ? method : "deflate",
  };
}

/**
 * Returns the stored layer `diffId` under the lease, if a push from this host compressed it to `layer` and that blob is
 * not stored itself.
 */
export async function takeUncompressed(
  containerd: Containerd,
  layer: Descriptor,
  diffId: string,
  lease: Lease,
): Promise<Descriptor | undefined> {
  const mediaType = Object.keys(compressedTypes).find((plain) => compressedTypes[plain] === layer.mediaType);
  if (!mediaType) return undefined;
  const known = (await knownCompressed(containerd, { mediaType, digest: diffId }))?.descriptor;
  if (known?.digest !== layer.digest || known.size !== layer.size) return undefined;
  if (await ifFound(containerd.content.info({ digest: layer.digest }, containerd.call()))) return undefined;
  const blob = await takeExisting(containerd, diffId, { lease });
  return blob && { mediaType, ...blob };
}

/** Compresses one layer while it is uploaded. A retried upload calls `open` again, which starts from the first byte. */
export class LayerCompression {
  readonly #layer: Descriptor;
  readonly #source: () => Readable;
  readonly #method: GzipMethod;
  #sent: Descriptor | undefined;

  /** A layer that was pushed before must keep its method, and so its digest. */
  constructor(layer: Descriptor, source: () => Readable, method: GzipMethod = "adaptive") {
    this.#method = method;
    this.#layer = layer;
    this.#source = source;
  }

  open(): Readable {
    this.#sent = undefined;
    return Readable.from(this.#digested(gzipped(this.#source(), this.#method)));
  }

  async *#digested(packed: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
    const hash = createHash("sha256");
    let size = 0;
    for await (const chunk of packed) {
      hash.update(chunk);
      size += chunk.length;
      yield chunk;
    }
    this.#sent = { mediaType: compressedType(this.#layer), digest: `sha256:${hash.digest("hex")}`, size };
  }

  /** The descriptor of the compressed layer, once it has been read completely. */
  get sent(): Descriptor {
    if (!this.#sent) throw new Error(`the registry did not wait for all of layer ${this.#layer.digest}`);
    return this.#sent;
  }

  async note(containerd: Containerd): Promise<void> {
    const { digest, size } = this.sent;
    await addLabels(containerd, this.#layer.digest, { [COMPRESSED_LABEL]: `${digest} ${size} ${this.#method}` });
  }
}

/** Replaces descriptors in a manifest or index by digest. Returns the same bytes if none matches. */
export function withOthers(
  bytes: Buffer,
  list: "layers" | "manifests",
  others: ReadonlyMap<string, Descriptor>,
): Buffer {
  const document = JSON.parse(bytes.toString("utf8"));
  if (!document[list].some(({ digest }: Descriptor) => others.has(digest))) return bytes;
  const replaced = document[list].map((descriptor: Descriptor) => ({
    ...descriptor,
    ...others.get(descriptor.digest),
  }));
  return Buffer.from(JSON.stringify({ ...document, [list]: replaced }));
}

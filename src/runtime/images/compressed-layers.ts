/**
 * Compresses layers during a push. Locally built layers are stored uncompressed. Like Docker, Skein pushes them
 * gzipped: they shrink to a third, and some registries accept nothing else. The compressed digest is recorded in a
 * label, so that a later push can check for the blob without compressing it again.
 */
import { createHash } from "node:crypto";
import { Readable } from "node:stream";
import type { Containerd } from "../containerd/client.ts";
import { ifFound } from "../containerd/errors.ts";
import { addLabels, type Descriptor } from "./content.ts";
import { gzipped } from "./gzip.ts";
import { mediaTypes } from "./manifest.ts";

/** Label of the uncompressed blob: the digest and size of its compressed form. */
const COMPRESSED_LABEL = "skein.packed";

const compressedTypes: Readonly<Record<string, string>> = {
  [mediaTypes.dockerLayer]: mediaTypes.dockerLayerGzip,
  [mediaTypes.ociLayer]: mediaTypes.ociLayerGzip,
};

export const isCompressed = ({ mediaType }: Pick<Descriptor, "mediaType">): boolean =>
  compressedTypes[mediaType] === undefined;

const compressedType = ({ mediaType }: Descriptor): string => compressedTypes[mediaType] ?? mediaType;

/** The compressed form recorded by an earlier push, if any. */
export async function knownCompressed(containerd: Containerd, layer: Descriptor): Promise<Descriptor | undefined> {
  const found = await ifFound(containerd.content.info({ digest: layer.digest }, containerd.call()));
  const [digest, size] = found?.info?.labels[COMPRESSED_LABEL]?.split(" ") ?? [];
  return digest && size ? { mediaType: compressedType(layer), digest, size: Number(size) } : undefined;
}

/** Compresses one layer while it is uploaded. A retried upload calls `open` again, which starts from the first byte. */
export class LayerCompression {
  readonly #layer: Descriptor;
  readonly #source: () => Readable;
  #sent: Descriptor | undefined;

  constructor(layer: Descriptor, source: () => Readable) {
    this.#layer = layer;
    this.#source = source;
  }

  open(): Readable {
    this.#sent = undefined;
    return Readable.from(this.#digested(gzipped(this.#source())));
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
    await addLabels(containerd, this.#layer.digest, { [COMPRESSED_LABEL]: `${digest} ${size}` });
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

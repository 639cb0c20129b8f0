/**
 * Layers on their way to a registry. Those that were made here lie here as they are; registries get them compressed, as from
 * Docker: they take a third on the wire and there, and some registries want no others. What one becomes is noted with it, so
 * that nobody packs it twice to hear that it is there already.
 */
import { createHash } from "node:crypto";
import { Readable } from "node:stream";
import type { Containerd } from "../containerd/client.ts";
import { ifFound } from "../containerd/errors.ts";
import { addLabels, type Descriptor } from "./content.ts";
import { gzipped } from "./gzip.ts";
import { mediaTypes } from "./manifest.ts";

/** A label of the layer's blob: digest and size of what it is when packed. */
const PACKED = "skein.packed";

const packedTypes: Readonly<Record<string, string>> = {
  [mediaTypes.dockerLayer]: mediaTypes.dockerLayerGzip,
  [mediaTypes.ociLayer]: mediaTypes.ociLayerGzip,
};

export const isCompressed = ({ mediaType }: Pick<Descriptor, "mediaType">): boolean =>
  packedTypes[mediaType] === undefined;

const packedType = ({ mediaType }: Descriptor): string => packedTypes[mediaType] ?? mediaType;

/** What a layer became when it was pushed before. */
export async function knownCompressed(containerd: Containerd, layer: Descriptor): Promise<Descriptor | undefined> {
  const found = await ifFound(containerd.content.info({ digest: layer.digest }, containerd.call()));
  const [digest, size] = found?.info?.labels[PACKED]?.split(" ") ?? [];
  return digest && size ? { mediaType: packedType(layer), digest, size: Number(size) } : undefined;
}

/** One layer that is packed while it is sent, at each attempt anew. */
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
    return Readable.from(this.#told(gzipped(this.#source())));
  }

  async *#told(packed: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
    const hash = createHash("sha256");
    let size = 0;
    for await (const chunk of packed) {
      hash.update(chunk);
      size += chunk.length;
      yield chunk;
    }
    this.#sent = { mediaType: packedType(this.#layer), digest: `sha256:${hash.digest("hex")}`, size };
  }

  /** What it became. */
  get sent(): Descriptor {
    if (!this.#sent) throw new Error(`the registry did not wait for all of layer ${this.#layer.digest}`);
    return this.#sent;
  }

  async note(containerd: Containerd): Promise<void> {
    const { digest, size } = this.sent;
    await addLabels(containerd, this.#layer.digest, { [PACKED]: `${digest} ${size}` });
  }
}

/** A manifest or an index with other descriptors in the place of some, by their digests; the same bytes where there are none. */
export function withOthers(
  bytes: Buffer,
  list: "layers" | "manifests",
  others: ReadonlyMap<string, Descriptor>,
): Buffer {
  const document = JSON.parse(bytes.toString("utf8"));
  if (!document[list].some(({ digest }: Descriptor) => others.has(digest))) return bytes;
  const replaced = document[list].map((one: Descriptor) => ({ ...one, ...others.get(one.digest) }));
  return Buffer.from(JSON.stringify({ ...document, [list]: replaced }));
}

/**
 * Creates the attestation manifest that accompanies an image in its index. It is not runnable, and its layers are
 * in-toto statements.
 */
import { sha256 } from "../../runtime/images/content.ts";
import { mediaTypes } from "../../runtime/images/manifest.ts";
import type { IndexEntry, LayerWork } from "../../runtime/types.ts";

const STATEMENT = "application/vnd.in-toto+json";
/** This platform keeps runtimes from selecting the manifest. */
const unknownPlatform = { os: "unknown", architecture: "unknown", variant: "" };

export async function attestationOf(
  work: Pick<LayerWork, "document">,
  image: IndexEntry["manifest"],
  { predicateType, bytes }: { readonly predicateType: string; readonly bytes: Uint8Array },
): Promise<IndexEntry> {
  const layer = await work.document(STATEMENT, bytes);
  const rootfs = { type: "layers", diff_ids: [sha256(bytes)] };
  const document = { architecture: unknownPlatform.architecture, os: unknownPlatform.os, config: {}, rootfs };
  const config = await work.document(mediaTypes.ociConfig, Buffer.from(JSON.stringify(document)));
  const manifest = {
    schemaVersion: 2,
    mediaType: mediaTypes.ociManifest,
    config,
    layers: [{ ...layer, annotations: { "in-toto.io/predicate-type": predicateType } }],
  };
  const written = await work.document(mediaTypes.ociManifest, Buffer.from(JSON.stringify(manifest, null, 2)), [
    config.digest,
    layer.digest,
  ]);
  return {
    manifest: written,
    platform: unknownPlatform,
    annotations: {
      "vnd.docker.reference.digest": image.digest,
      "vnd.docker.reference.type": "attestation-manifest",
    },
  };
}

/** Lists an image's manifests, one per platform, as in API 1.47: `docker images --tree`. */
import type { Image, IndexMember } from "../../runtime/types.ts";
import type { EngineContext } from "../context.ts";
import type { Json } from "../types.ts";

/** The ids of the containers, by the id of their image. */
export function containersByImage(ctx: EngineContext): Map<string, string[]> {
  const groups = Map.groupBy(ctx.registry.all(), ({ record }) => record.imageId);
  return new Map([...groups].map(([image, containers]) => [image, containers.map(({ id }) => id)]));
}

type ImagePlatform = Pick<Image, "architecture" | "os" | "variant">;
const platformDocument = ({ architecture, os, variant }: ImagePlatform) => ({
  architecture,
  os,
  ...(variant && { variant }),
});

type ManifestSummary = Json & { readonly Size: { readonly Content: number; readonly Total: number } };

/** Indexes the containers once, for use with any number of images. */
export function manifestsOf(ctx: EngineContext): (image: Image) => Promise<ManifestSummary[]> {
  const containers = containersByImage(ctx);
  const imageData = (platform: ImagePlatform, unpacked: number, id: string | undefined) => ({
    Kind: "image",
    ImageData: {
      Platform: platformDocument(platform),
      Containers: (id === undefined ? undefined : containers.get(id)) ?? [],
      Size: { Unpacked: unpacked },
    },
  });
  const other = ({ manifest, size, platform, about, used }: IndexMember): ManifestSummary => ({
    ...frame(manifest, size, used?.size ?? 0),
    ...(about === undefined
      ? imageData(platform, used?.size ?? 0, used?.id)
      : { Kind: "attestation", AttestationData: { For: about } }),
  });
  const membersOf = ctx.runtime.images.members();
  return async (image) => {
    const { id, size, packed } = image;
    if (!packed) return [];
    const own = { ...frame(packed.manifest, packed.size, size), ...imageData(image, size, id) };
    return [own, ...(await membersOf(image)).map(other)];
  };
}

const frame = (manifest: IndexMember["manifest"], content: number, unpacked: number): ManifestSummary => ({
  ID: manifest.digest,
  Descriptor: manifest,
  Available: content > 0,
  Size: { Content: content, Total: content + unpacked },
});

/** The fields of a list entry with manifests. Its size is their sum, which the CLI shows above them as the disk usage. */
export const withTotalSize = (Manifests: readonly ManifestSummary[]): Json => ({
  Manifests,
  ...(Manifests.length > 0 && { Size: Manifests.reduce((sum, { Size }) => sum + Size.Total, 0) }),
});

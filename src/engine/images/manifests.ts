/** Lists an image's manifests, one per platform, as in API 1.47: `docker images --tree`. */
import type { Image, IndexMember } from "../../runtime/types.ts";
import type { EngineContext } from "../context.ts";
import type { Json } from "../types.ts";

/** Indexes the containers once, for use with any number of images. */
export function manifestsOf(ctx: EngineContext): (image: Image) => Promise<Json[]> {
  const containers = new Map<string, string[]>();
  for (const { id, record } of ctx.registry.all()) {
    const those = containers.get(record.imageId);
    if (those) those.push(id);
    else containers.set(record.imageId, [id]);
  }
  const imageData = (
    { architecture, os, variant }: Pick<Image, "architecture" | "os" | "variant">,
    unpacked: number,
    id: string | undefined,
  ) => ({
    Kind: "image",
    ImageData: {
      Platform: { architecture, os, ...(variant && { variant }) },
      Containers: (id === undefined ? undefined : containers.get(id)) ?? [],
      Size: { Unpacked: unpacked },
    },
  });
  const other = ({ manifest, size, platform, about, used }: IndexMember): Json => ({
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

const frame = (manifest: IndexMember["manifest"], content: number, unpacked: number): Json => ({
  ID: manifest.digest,
  Descriptor: manifest,
  Available: content > 0,
  Size: { Content: content, Total: content + unpacked },
});

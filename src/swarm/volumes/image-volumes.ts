/**
 * An image's `VOLUME` below a pinned volume gets no anonymous volume. Once a volume holds such files, an anonymous volume
 * would hide them, so the node marks it with a label. Moves and takeovers carry labels along.
 */

/** Its value lists the paths in the containers, separated by line breaks. */
export const IMAGE_VOLUMES_LABEL = "skein.image.volumes";

export const heldImageVolumes = (labels: Readonly<Record<string, string>> | undefined): string[] =>
  labels?.[IMAGE_VOLUMES_LABEL]?.split("\n").filter(Boolean) ?? [];

export const withHeldImageVolume = (labels: Readonly<Record<string, string>>, path: string) => ({
  ...labels,
  [IMAGE_VOLUMES_LABEL]: [...heldImageVolumes(labels), path].join("\n"),
});

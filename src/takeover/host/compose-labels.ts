/**
 * Translates the labels in which Compose records a container's images. It replaces the container when they differ from
 * what the engine reports, and the engines identify the same image differently.
 *
 * A user who changes between Compose 5.4 or later and an earlier version still gets the containers replaced once.
 */
import { compareVersions } from "../../base/process/programs.ts";
import type { InspectedContainer } from "../inventory.ts";

const IMAGE_LABEL = "com.docker.compose.image";
/** `TARGET=DIGEST` for each image mount, separated by commas. */
const MOUNTS_LABEL = "com.docker.compose.image-volume-digest";
/** From this release on, Compose records the manifest's digest instead of the ID, if the engine lists manifests. */
const MANIFEST_SINCE = "5.4.0";

export interface ImageIdentity {
  readonly id: string;
  /** Undefined in Docker's own image store. */
  readonly manifest: string | undefined;
}

/** Returns a container's labels for the target engine. `identify` looks up the source of an image mount there. */
export async function withComposeImages(
  { Config: { Labels }, HostConfig }: InspectedContainer,
  image: ImageIdentity | undefined,
  identify: (ref: string) => Promise<ImageIdentity | undefined>,
): Promise<Record<string, string>> {
  // A development build records no version.
  const version = Labels["com.docker.compose.version"] || MANIFEST_SINCE;
  const recorded = ({ id, manifest }: ImageIdentity) =>
    (compareVersions(version, MANIFEST_SINCE) >= 0 && manifest) || id;
  const labels = { ...Labels };
  if (image && labels[IMAGE_LABEL]) labels[IMAGE_LABEL] = recorded(image);
  for (const { Type, Source, Target } of HostConfig.Mounts) {
    const entries = labels[MOUNTS_LABEL]?.split(",");
    const mounted = entries && Type === "image" && (await identify(Source));
    if (!mounted) continue;
    const translated = (entry: string) => (entry.startsWith(`${Target}=`) ? `${Target}=${recorded(mounted)}` : entry);
    labels[MOUNTS_LABEL] = entries.map(translated).join();
  }
  return labels;
}

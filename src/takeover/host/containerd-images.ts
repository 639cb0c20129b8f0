/** Reads what only containerd's image store knows of Docker's images: their platforms and their registries. */
import { bool, list, str, struct } from "../../base/go-json.ts";
import { parseReference } from "../../base/image-reference.ts";
import { bestFor, hostPlatform, normalPlatform, type Platform } from "../../base/platform.ts";
import { connectContainerd } from "../../runtime/containerd/client.ts";
import { ifFound } from "../../runtime/containerd/errors.ts";
import type { EngineClient } from "../engines/client.ts";
import { type HostEngineInfo, usesContainerdStore } from "../inventory.ts";

const withManifests = struct({
  Id: str,
  Manifests: list(
    struct({
      ID: str,
      Kind: str,
      Available: bool,
      ImageData: struct({ Platform: struct({ os: str, architecture: str, variant: str }), Containers: list(str) }),
    }),
  ),
});

export interface ImageVariant {
  readonly manifest: string;
  readonly platform: Platform;
  /** The IDs of the containers that were created from it. */
  readonly containers: readonly string[];
}

export interface DockerImage {
  readonly id: string;
  /** The platforms whose files Docker has. The first is this host's, if it has that. Empty in Docker's own store. */
  readonly variants: readonly ImageVariant[];
  /** Whether its index lists manifests that Docker has not pulled. */
  readonly isPartial: boolean;
}

export async function inspectDockerImage(docker: EngineClient, ref: string): Promise<DockerImage | undefined> {
  const image = await docker.find(`/images/${ref}/json?manifests=1`, withManifests);
  if (!image) return undefined;
  const variants = image.Manifests.filter(({ Kind, Available }) => Kind === "image" && Available).map(
    ({ ID, ImageData }) => ({ manifest: ID, platform: ImageData.Platform, containers: ImageData.Containers }),
  );
  const own = bestFor(hostPlatform(), variants, ({ platform }) => normalPlatform(platform));
  return {
    id: image.Id,
    variants: variants.toSorted((a, b) => Number(b === own) - Number(a === own)),
    isPartial: image.Manifests.some(({ Available }) => !Available),
  };
}

/**
 * Selects the repo digests that no registry is known to have. containerd's store shows a digest for every tag, but
 * labels only what was pulled, pushed or built upon with its repositories. Docker's own store has no other digests than those.
 */
export async function unpublishedDigests(info: HostEngineInfo, names: readonly string[]): Promise<Set<string>> {
  const unpublished = new Set<string>();
  if (!usesContainerdStore(info) || !info.Containerd) return unpublished;
  const containerd = connectContainerd(info.Containerd.Address, info.Containerd.Namespaces.Containers, { check() {} });
  try {
    for (const name of names) {
      const { domain, path, digest = "" } = parseReference(name);
      const labels = (await ifFound(containerd.content.info({ digest }, containerd.call())))?.info?.labels;
      const repositories = labels?.[`containerd.io/distribution.source.${domain.replace(/:\d+$|[[\]]/g, "")}`];
      if (!repositories?.split(",").includes(path)) unpublished.add(name);
    }
  } finally {
    containerd.close();
  }
  return unpublished;
}

/** The label and the node feature of images that nodes fetch from each other. Pure. */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import type { ContainerSpec, TaskSpec } from "#proto/docker/swarmkit/specs_pb.js";

export const IMAGE_SOURCE_LABEL = "skein.image.source";
export const IMAGE_TRANSFER = "image-transfer";

/** `swarm`: always the managers' image. `node`: each node pulls the tag or uses its own, as in Docker. */
export const imageSources = ["auto", "swarm", "node"] as const;

export const imageSourceOf = (labels: Readonly<Record<string, string>> = {}): (typeof imageSources)[number] =>
  imageSources.find((source) => source === labels[IMAGE_SOURCE_LABEL]) ?? "auto";

export const containerOf = (spec: TaskSpec | undefined): ContainerSpec | undefined =>
  spec?.runtime.case === "container" ? spec.runtime.value : undefined;

export function imageTransferRequirement({ spec }: Task) {
  const container = containerOf(spec);
  if (!container?.imagePin?.needsTransfer) return undefined;
  const reason = `image ${container.image} is in no registry, and fetching it from other nodes is not supported`;
  return { feature: IMAGE_TRANSFER, reason };
}

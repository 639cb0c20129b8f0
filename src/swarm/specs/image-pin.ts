/** The node feature of images that nodes fetch from each other. Pure. */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import type { ContainerSpec, TaskSpec } from "#proto/docker/swarmkit/specs_pb.js";

export const IMAGE_TRANSFER = "image-transfer";
/** The node fetches images before it has their tasks. As a manager, it relays them to such nodes. */
export const IMAGE_PREFETCH = "image-prefetch";

/** Whether the reference is a digest or an image id. */
export const isImmutable = (image: string): boolean => /(^|@)sha256:[0-9a-f]{64}$/.test(image);

export const containerOf = (spec: TaskSpec | undefined): ContainerSpec | undefined =>
  spec?.runtime.case === "container" ? spec.runtime.value : undefined;

export function imageTransferRequirement({ spec }: Task) {
  const container = containerOf(spec);
  if (!container?.imagePin?.needsTransfer) return undefined;
  const reason = `image ${container.image} is in no registry, and fetching it from other nodes is not supported`;
  return { feature: IMAGE_TRANSFER, reason };
}

/** Shortens image references for display in service and task rows. Pure. */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { familiar, splitReference } from "../../base/image-reference.ts";
import { containerOf } from "../../swarm/specs/image-pin.ts";

/** The image's familiar name, without the default registry or the digest. */
export function familiarImage(image: string): string {
  const [plain = ""] = image.split("@");
  try {
    const reference = splitReference(plain);
    return familiar(reference.repository) + (reference.tag ? `:${reference.tag}` : "");
  } catch {
    return plain;
  }
}

export function taskImage({ spec }: { readonly spec?: Task["spec"] }): string {
  const container = containerOf(spec);
  return container ? familiarImage(container.image) : "";
}

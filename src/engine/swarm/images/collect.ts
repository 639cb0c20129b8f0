/** Removes images that were fetched for tasks and that the swarm no longer refers to. */
import { messageOf } from "../../../base/errors.ts";
import type { Image } from "../../../runtime/types.ts";
import type { Engine } from "../../types.ts";
import { askUses } from "./managers.ts";
import type { ImageHost } from "./types.ts";

/** Whether no user has built, loaded, pulled or tagged the image. */
const isOnlyFetched = ({ id, references, repoDigests, fetched = [] }: Image): boolean =>
  [id, ...references, ...repoDigests].every((name) => fetched.includes(name));

/** Throws, and removes nothing, if no manager reports which images are needed. */
export async function collectImages(
  host: ImageHost,
  { containers, images }: Pick<Engine, "containers" | "images">,
): Promise<void> {
  const fetched = (await host.store.list()).filter(isOnlyFetched);
  if (fetched.length === 0) return;
  const { named, pinned } = await askUses(host, fetched);
  // Unlike a prune, this drops the images that only stored releases need.
  const needed = new Set([...named, ...pinned]);
  const unneeded = new Set(fetched.map(({ id }) => id).filter((id) => !needed.has(id)));
  if (unneeded.size === 0) return;
  // Remove exited task containers first, because they would keep the last few images of every service in use.
  const filters = new Map([
    ["is-task", ["true"]],
    ["status", ["exited"]],
  ]);
  for (const { Id, ImageID } of await containers.list({ all: true, size: false, filters })) {
    if (typeof Id !== "string" || typeof ImageID !== "string" || !unneeded.has(ImageID)) continue;
    await containers.remove(Id, { force: false, volumes: false }).catch((error) => {
      host.log.warn("failed to remove the container of an ended task", { container: Id, error: messageOf(error) });
    });
  }
  const { count, bytes } = await images.removeUnused((image) => unneeded.has(image.id) && isOnlyFetched(image));
  if (count > 0) host.log.info("removed unused task images because of disk pressure", { images: count, bytes });
}

/**
 * Returns the images that `docker image prune` must keep: images that a rollback needs, and images of services that may
 * not be available from a registry. If no manager responds, the set is empty, because pruning must work on an isolated
 * node with a full disk.
 */
export async function pinnedImages(
  host: Pick<ImageHost, "store" | "node" | "isSilent" | "clock">,
): Promise<Set<string>> {
  const held = await host.store.list();
  const uses = held.length > 0 ? await askUses(host, held).catch(() => undefined) : undefined;
  return new Set([...(uses?.pinned ?? []), ...(uses?.rollback ?? [])]);
}

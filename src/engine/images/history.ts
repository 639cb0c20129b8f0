/** `docker history`: the build steps of an image, newest first, with the size that each added. Pure. */
import { familiar } from "../../base/image-reference.ts";
import { chainIds } from "../../runtime/images/manifest.ts";
import type { Image } from "../../runtime/types.ts";
import { parseRfc3339 } from "../time.ts";
import type { Json } from "../types.ts";

const seconds = (date: string): number => Math.floor((parseRfc3339(date) ?? 0) / 1000);

const tagsOf = ({ references }: Image): string[] => references.filter((name) => !name.includes("@")).map(familiar);

/** `find` looks up images by id, so that a step that is itself an image shows its id and tags. */
export function historyOf(image: Image, find: (id: string) => Image | undefined): Json[] {
  const steps = image.history.length > 0 ? image.history : [{ created: image.created }];
  const sizes = image.layerSizes ?? [];
  let layer = 0;
  const entries = steps.map((step) => ({
    Id: "<missing>",
    Created: seconds(step.created ?? image.created),
    CreatedBy: step.created_by ?? "",
    Tags: null as readonly string[] | null,
    Size: step.empty_layer ? 0 : (sizes[layer++] ?? 0),
    Comment: step.comment ?? "",
  }));
  let from: Image | undefined = image;
  for (let last = entries.length; from && last > 0;) {
    const entry = entries[last - 1];
    const tags = tagsOf(from);
    if (entry) Object.assign(entry, { Id: from.id, Tags: tags.length > 0 ? tags : null });
    from = from.parent ? find(from.parent) : undefined;
    last = Math.min(last - 1, from?.history.length ?? 0);
  }
  return entries.reverse();
}

/** The size of each image's layers that other images share, by image id, and the total size of all layers. */
export function sharedSizes(images: readonly Image[]): { shared: Map<string, number>; total: number } {
  const layers = new Map<string, { size: number; users: number }>();
  const chains = images.map(({ id, layers: diffIds, layerSizes }) => ({ id, chain: chainIds(diffIds), layerSizes }));
  for (const { chain, layerSizes } of chains) {
    for (const [index, id] of chain.entries()) {
      layers.set(id, { size: layerSizes?.[index] ?? 0, users: (layers.get(id)?.users ?? 0) + 1 });
    }
  }
  const sum = (of: readonly { size: number }[]) => of.reduce((total, { size }) => total + size, 0);
  const sharedBy = (chain: readonly string[]) =>
    sum(chain.flatMap((id) => layers.get(id) ?? []).filter(({ users }) => users > 1));
  return { shared: new Map(chains.map(({ id, chain }) => [id, sharedBy(chain)])), total: sum([...layers.values()]) };
}

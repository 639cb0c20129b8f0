/** Decides what `docker rmi` untags and deletes. Pure. */
import { conflict } from "../../base/errors.ts";
import { shortId } from "../../base/id.ts";
import type { Image, RemovedPart } from "../types.ts";
import { chainIds } from "./manifest.ts";
import { familiar, parseReference, repositoryOf } from "../../base/image-reference.ts";

export interface Removal {
  /** Full names to remove. */
  readonly untag: string[];
  /** Whether the image itself is deleted. */
  readonly deleteImage: boolean;
  /** Layers (by chain id, topmost first) that no other image needs. */
  readonly deletedLayers: string[];
}

/** Reference counts of layers, by chain id. */
export class LayerUsers {
  readonly #users = new Map<string, number>();

  constructor(images: readonly Image[]) {
    for (const { layers } of images) for (const id of chainIds(layers)) this.#count(id, 1);
  }

  #count(layer: string, more: number): number {
    const users = (this.#users.get(layer) ?? 0) + more;
    this.#users.set(layer, users);
    return users;
  }

  /** Releases an image's references. Returns the layers that become unused, topmost first, and their size. */
  without({ layers, layerSizes }: Image): { layers: string[]; bytes: number } {
    const gone = [...chainIds(layers).entries()].filter(([, id]) => this.#count(id, -1) === 0).reverse();
    const bytes = gone.reduce((sum, [index]) => sum + (layerSizes?.[index] ?? 0), 0);
    return { layers: gone.map(([, id]) => id), bytes };
  }
}

/** Docker's response: the untagged names and deleted ids. */
export const removalList = (id: string, { untag, deleteImage, deletedLayers }: Removal): RemovedPart[] => [
  ...untag.map((name) => ({ Untagged: familiar(name) })),
  ...(deleteImage ? [id, ...deletedLayers].map((Deleted) => ({ Deleted })) : []),
];

/**
 * @param image the image to remove
 * @param name its full name, unless it was specified by id
 * @param images all images, including this one
 * @param user a container that uses the image
 * @param runner a running container that uses it; `rmi -f $(docker images -q)` must not touch its image
 */
export function planRemoval(
  image: Image,
  name: string | undefined,
  images: readonly Image[],
  options: { force: boolean; user: string | undefined; runner?: string | undefined },
): Removal {
  const all = [...image.references, ...image.repoDigests];
  const repositories = new Set(all.map((reference) => repositoryOf(parseReference(reference))));
  const short = shortId(image.id.replace("sha256:", ""));
  let untag: string[];
  if (name === undefined) {
    if (options.runner !== undefined) {
      throw conflict(
        `conflict: unable to delete ${short} (cannot be forced) - image is being used by running container ${shortId(options.runner)}`,
      );
    }
    if ((repositories.size > 1 || image.references.length > 1) && !options.force) {
      throw conflict(
        `conflict: unable to delete ${short} (must be forced) - image is referenced in multiple repositories`,
      );
    }
    untag = all;
  } else {
    untag = [name];
    const repository = repositoryOf(parseReference(name));
    const sameRepository = (reference: string) => repositoryOf(parseReference(reference)) === repository;
    const tagsLeft = image.references.filter((reference) => reference !== name && sameRepository(reference));
    // A repository's digests are removed with its last tag.
    if (tagsLeft.length === 0) untag.push(...image.repoDigests.filter((d) => d !== name && sameRepository(d)));
  }
  const last = all.every((reference) => untag.includes(reference));
  if (last && options.user !== undefined) {
    if (!options.force) {
      const user = shortId(options.user);
      throw conflict(
        name === undefined
          ? `conflict: unable to delete ${short} (must be forced) - image is being used by stopped container ${user}`
          : `conflict: unable to remove repository reference "${familiar(name)}" (must force) - container ${user} is using its referenced image ${short}`,
      );
    }
    // When forced, the names are removed, and the untagged image stays for its container.
    return { untag, deleteImage: false, deletedLayers: [] };
  }
  if (!last) return { untag, deleteImage: false, deletedLayers: [] };
  return { untag, deleteImage: true, deletedLayers: new LayerUsers(images).without(image).layers };
}

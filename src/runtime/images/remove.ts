/** What `docker rmi` takes away: a pure decision over the images there are. */
import { conflict } from "../../base/errors.ts";
import { shortId } from "../../base/id.ts";
import type { Image, RemovedPart } from "../types.ts";
import { chainIds } from "./manifest.ts";
import { familiar, parseReference, repositoryOf } from "../../base/image-reference.ts";

export interface Removal {
  /** Full names whose records go. */
  readonly untag: string[];
  /** The image itself goes too. */
  readonly deleteImage: boolean;
  /** Layers (by chain id, topmost first) that no other image needs. */
  readonly deletedLayers: string[];
}

/** How many images have each layer; a layer is one only on the same layers. */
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

  /** Takes an image out of the count. Gives the layers that go with it, topmost first, and their bytes. */
  without({ layers, layerSizes }: Image): { layers: string[]; bytes: number } {
    const gone = [...chainIds(layers).entries()].filter(([, id]) => this.#count(id, -1) === 0).reverse();
    const bytes = gone.reduce((sum, [index]) => sum + (layerSizes?.[index] ?? 0), 0);
    return { layers: gone.map(([, id]) => id), bytes };
  }
}

/** Docker's list of what went. */
export const removalList = (id: string, { untag, deleteImage, deletedLayers }: Removal): RemovedPart[] => [
  ...untag.map((name) => ({ Untagged: familiar(name) })),
  ...(deleteImage ? [id, ...deletedLayers].map((Deleted) => ({ Deleted })) : []),
];

/**
 * @param image what `nameOrId` names
 * @param name the full name, if it was named so and not by id
 * @param images all that there are, this one too
 * @param user a container that uses the image
 * @param runner one that runs with it: `rmi -f $(docker images -q)` leaves its image as it is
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
    // A digest alone does not keep a repository's image once its last tag is gone.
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
    // Forced: the names go; the image stays, nameless, for its container.
    return { untag, deleteImage: false, deletedLayers: [] };
  }
  if (!last) return { untag, deleteImage: false, deletedLayers: [] };
  return { untag, deleteImage: true, deletedLayers: new LayerUsers(images).without(image).layers };
}

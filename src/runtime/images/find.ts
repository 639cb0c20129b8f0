/** Resolves user input to an image as Docker does: by name first, then by id or id prefix. */
import { invalid } from "../../base/errors.ts";
import { memoize } from "../../base/collections/memo.ts";
import type { Image } from "../types.ts";
import { familiar, normalise, parseReference, repositoryOf } from "../../base/image-reference.ts";

interface Found<T extends Image> {
  readonly image: T;
  /** The full name, if the image was found by name. */
  readonly name?: string;
}

export type Finder<T extends Image = Image> = (nameOrId: string) => Found<T> | undefined;

/** Indexes the images by name and id. The result is cached per list, and the list is replaced when an image changes. */
const indexOf = memoize((all: readonly Image[]) => {
  const byName = new Map<string, Image>();
  const byId = new Map<string, Image>();
  for (const image of all) {
    byId.set(image.id, image);
    for (const name of image.references) byName.set(name, image);
    for (const name of image.repoDigests) byName.set(name, image);
  }
  return { byName, byId };
});

/** Returns a lookup function over one listing of the images. It throws for an ambiguous id prefix. */
export function finderOf<T extends Image>(all: readonly T[]): Finder<T> {
  const { byName, byId } = indexOf(all) as Record<"byName" | "byId", Map<string, T>>;
  const known = new Map<string, Found<T> | undefined>();
  const find = (nameOrId: string): Found<T> | undefined => {
    const name = nameIfAny(nameOrId);
    const named = name === undefined ? undefined : byName.get(name);
    if (name !== undefined && named) return { image: named, name };
    const prefix = /^(?:sha256:)?([a-f0-9]+)$/.exec(nameOrId)?.[1];
    if (prefix === undefined) return undefined;
    const exact = byId.get(`sha256:${prefix}`);
    if (exact) return { image: exact };
    const [image, ...more] = all.filter(({ id }) => id.startsWith(`sha256:${prefix}`));
    if (more.length > 0) throw invalid(`ambiguous reference: ${nameOrId} matches more than one image`);
    return image && { image };
  };
  return (nameOrId) => {
    if (!known.has(nameOrId)) known.set(nameOrId, find(nameOrId));
    return known.get(nameOrId);
  };
}

/** Expands each repository without a tag or digest to all its tags, if it has any. */
export function withAllTags(requested: readonly string[], all: readonly Image[]): string[] {
  const tags = Map.groupBy(all.flatMap(({ references }) => references).sort(), (name) =>
    name.slice(0, name.lastIndexOf(":")),
  );
  return requested.flatMap((text) => {
    const reference = nameIfAny(text) === undefined ? undefined : parseReference(text);
    const isBare = reference && reference.tag === undefined && reference.digest === undefined;
    return (isBare && tags.get(repositoryOf(reference))?.map(familiar)) || text;
  });
}

function nameIfAny(nameOrId: string): string | undefined {
  // An ID is also a valid tag of the repository "sha256", which an archive could give to another image.
  if (/^sha256:[a-f0-9]+$/.test(nameOrId)) return undefined;
  try {
    return normalise(nameOrId);
  } catch {
    return undefined;
  }
}

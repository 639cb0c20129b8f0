/** Images by what users call them: by name first, then by id or a prefix of it, as Docker does. */
import { invalid } from "../../base/errors.ts";
import { memoize } from "../../base/collections/memo.ts";
import type { Image } from "../types.ts";
import { familiar, normalise, parseReference, repositoryOf } from "../../base/image-reference.ts";

interface Found<T extends Image> {
  readonly image: T;
  /** The full name, where it was found by one. */
  readonly name?: string;
}

export type Finder<T extends Image = Image> = (nameOrId: string) => Found<T> | undefined;

/** By the list, which stays the same until an image changes. */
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

/** One look at the images, for as many questions as there are. Throws at a prefix of several ids. */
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

/** A repository that is named without tag or digest gives way to all its tags, where it has any. */
export function withAllTags(asked: readonly string[], all: readonly Image[]): string[] {
  const tags = Map.groupBy(all.flatMap(({ references }) => references).sort(), (name) =>
    name.slice(0, name.lastIndexOf(":")),
  );
  return asked.flatMap((text) => {
    const reference = nameIfAny(text) === undefined ? undefined : parseReference(text);
    const isBare = reference && reference.tag === undefined && reference.digest === undefined;
    return (isBare && tags.get(repositoryOf(reference))?.map(familiar)) || text;
  });
}

function nameIfAny(nameOrId: string): string | undefined {
  try {
    return normalise(nameOrId);
  } catch {
    return undefined;
  }
}

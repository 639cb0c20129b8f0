/** The entries of a long list by their keys, for a list that changes a little at a time. */
import { changesBetween, type ListChanges, sameList } from "./list.ts";

/** Entries never change, and none is in the list twice. A group is the same object for as long as it has the same entries. */
export class IncrementalIndex<T> {
  readonly #keysOf: (entry: T) => readonly string[];
  readonly #groups = new Map<string, readonly T[]>();
  #list: readonly T[] = [];

  constructor(keysOf: (entry: T) => readonly string[]) {
    this.#keysOf = keysOf;
  }

  /** In the order of the list. */
  get(key: string): readonly T[] | undefined {
    return this.#groups.get(key);
  }

  /** This is the list now. Gives what `changesBetween` finds, and costs as much as that and the groups that it touches. */
  follow(list: readonly T[]): ListChanges<T> {
    const { gone, came } = changesBetween(this.#list, list);
    this.#list = list;
    const leaving = new Set(gone);
    const touched = new Map<string, T[]>();
    const touch = (key: string) => {
      const group = touched.get(key) ?? this.#groups.get(key)?.filter((entry) => !leaving.has(entry)) ?? [];
      touched.set(key, group);
      return group;
    };
    for (const entry of gone) for (const key of this.#keysOf(entry)) touch(key);
    for (const entry of came) {
      for (const key of this.#keysOf(entry)) {
        const group = touch(key);
        if (group.at(-1) !== entry) group.push(entry);
      }
    }
    for (const [key, group] of touched) {
      if (group.length === 0) this.#groups.delete(key);
      // A list that was pushed to has room for sixteen more, and most groups have one entry.
      else if (!sameList(group, this.#groups.get(key) ?? [])) this.#groups.set(key, group.slice());
    }
    return { gone, came };
  }
}

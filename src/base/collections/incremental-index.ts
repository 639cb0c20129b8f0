/** An index by key over a long list, updated incrementally as the list changes. */
import { changesBetween, type ListChanges, sameList } from "./list.ts";

/** Entries must be immutable and unique in the list. A group keeps its identity while its entries are unchanged. */
export class IncrementalIndex<T> {
  readonly #keysOf: (entry: T) => readonly string[];
  readonly #groups = new Map<string, readonly T[]>();
  #list: readonly T[] = [];

  constructor(keysOf: (entry: T) => readonly string[]) {
    this.#keysOf = keysOf;
  }

  /** Returns the entries with this key, in list order. */
  get(key: string): readonly T[] | undefined {
    return this.#groups.get(key);
  }

  keys(): Iterable<string> {
    return this.#groups.keys();
  }

  /**
   * Updates the index to a new version of the list and returns the changes. It costs one `changesBetween` plus the
   * affected groups.
   */
  update(list: readonly T[]): ListChanges<T> {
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
      // The copy saves memory: after a push V8 reserves space for 16 more entries, and most groups have one.
      else if (!sameList(group, this.#groups.get(key) ?? [])) this.#groups.set(key, group.slice());
    }
    return { gone, came };
  }
}

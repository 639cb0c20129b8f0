/** Caches the results of functions by the identity of an object, without keeping that object alive. */
import { sameList } from "./list.ts";

/** Memoizes `work` for immutable objects. A result is cached for the lifetime of its key. */
export function memoize<K extends object, V>(work: (key: K) => V): (key: K) => V {
  const known = new WeakMap<K, V>();
  return (key) => {
    const found = known.get(key);
    if (found !== undefined) return found;
    const made = work(key);
    known.set(key, made);
    return made;
  };
}

/**
 * Like `memoize`, with further arguments. Only the last result for each key is cached, and reused if those arguments
 * are the same.
 */
export function memoizeLast<K extends object, A extends readonly unknown[], V>(
  work: (key: K, ...more: A) => V,
): (key: K, ...more: A) => V {
  const known = new WeakMap<K, { readonly more: A; readonly made: V }>();
  return (key, ...more) => {
    const found = known.get(key);
    if (found && sameList(found.more, more)) return found.made;
    const made = work(key, ...more);
    known.set(key, { more, made });
    return made;
  };
}

/**
 * Like `memoize`, for lists that are rebuilt from the same objects. The cache holds one list for each first element.
 */
export function memoizeList<K extends object, V>(work: (list: readonly K[]) => V): (list: readonly K[]) => V {
  const known = new WeakMap<K, { readonly list: readonly K[]; readonly made: V }>();
  return (list) => {
    const [first] = list;
    const found = first && known.get(first);
    if (found && sameList(found.list, list)) return found.made;
    const made = work(list);
    if (first) known.set(first, { list, made });
    return made;
  };
}

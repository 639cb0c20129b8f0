/** Computes the field-level diff between two documents, so that unchanged fields are never sent. Pure. */
export interface FieldChange {
  readonly path: readonly string[];
  readonly from: unknown;
  readonly to: unknown;
}

export const isObject = (value: unknown): value is Readonly<Record<string, unknown>> =>
  typeof value === "object" && value !== null && !Array.isArray(value);

const isSame = (a: unknown, b: unknown) => JSON.stringify(a) === JSON.stringify(b);

export function editsBetween(from: unknown, to: unknown, path: readonly string[] = []): FieldChange[] {
  if (isSame(from, to)) return [];
  if (!isObject(from) || !isObject(to)) return [{ path, from, to }];
  const names = new Set([...Object.keys(from), ...Object.keys(to)]);
  return [...names].flatMap((name) => editsBetween(from[name], to[name], [...path, name]));
}

/** What identifies an entry, for the lists of a service spec whose entries are independent of each other. */
const entryKeys: Readonly<Record<string, (entry: unknown) => unknown>> = {
  Env: (entry) => String(entry).split("=")[0],
  Constraints: (entry) => entry,
  Mounts: (entry) => at(entry, "Target"),
  Networks: (entry) => at(entry, "Target"),
  // Several published ports may lead to one port of the tasks.
  Ports: (entry) => `${at(entry, "PublishedPort") || `to ${at(entry, "TargetPort")}`}/${at(entry, "Protocol")}`,
  Secrets: (entry) => at(entry, "File", "Name"),
  Configs: (entry) => at(entry, "File", "Name"),
};

/** A three-way merge: applies the changes from `base` to `mine` to `theirs`. Where both have changed, `mine` wins. */
export function mergedSpec(base: unknown, mine: unknown, theirs: unknown, name = ""): unknown {
  if (isSame(mine, base)) return theirs;
  if (isSame(theirs, base)) return mine;
  if (isObject(mine) && isObject(theirs)) {
    const names = [...new Set([...Object.keys(theirs), ...Object.keys(mine)])];
    return Object.fromEntries(names.map((key) => [key, mergedSpec(at(base, key), mine[key], theirs[key], key)]));
  }
  const keyOf = entryKeys[name];
  if (!keyOf || !Array.isArray(theirs)) return mine;
  const [old, own, other] = [base, mine, theirs].map((list) => Map.groupBy(Array.isArray(list) ? list : [], keyOf));
  const keys = new Set([theirs, mine ?? []].flat().map(keyOf));
  return [...keys].flatMap((key) => (isSame(own?.get(key), old?.get(key)) ? other : own)?.get(key) ?? []);
}

export function at(document: unknown, ...path: readonly string[]): unknown {
  let value = document;
  for (const name of path) value = isObject(value) ? value[name] : undefined;
  return value;
}

/** Returns a copy with `value` at the path. Undefined deletes the field; parents that become empty remain. */
export function put(document: unknown, [name, ...rest]: readonly string[], value: unknown): unknown {
  if (name === undefined) return value;
  const known = isObject(document) ? document : {};
  const next = put(known[name], rest, value);
  const { [name]: _, ...others } = known;
  if (next === undefined) return others;
  return name in known
    ? Object.fromEntries(Object.entries(known).map(([key, old]) => [key, key === name ? next : old]))
    : { ...known, [name]: next };
}

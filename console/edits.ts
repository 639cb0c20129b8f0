/** Computes the field-level diff between two documents, so that unchanged fields are never sent. Pure. */
export interface FieldChange {
  readonly path: readonly string[];
  readonly from: unknown;
  readonly to: unknown;
}

export const isObject = (value: unknown): value is Readonly<Record<string, unknown>> =>
  typeof value === "object" && value !== null && !Array.isArray(value);

export function editsBetween(from: unknown, to: unknown, path: readonly string[] = []): FieldChange[] {
  if (JSON.stringify(from) === JSON.stringify(to)) return [];
  if (!isObject(from) || !isObject(to)) return [{ path, from, to }];
  const names = new Set([...Object.keys(from), ...Object.keys(to)]);
  return [...names].flatMap((name) => editsBetween(from[name], to[name], [...path, name]));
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

/** Helpers for JSON values of unknown shape. */

/** Whether a value is a JSON object, as opposed to an array or null. */
export const isObject = (value: unknown): value is Readonly<Record<string, unknown>> =>
  typeof value === "object" && value !== null && !Array.isArray(value);

/** Undefined if the text is not JSON. */
export function parseJsonIfValid(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

export function valueAt(document: unknown, path: readonly string[]): unknown {
  let value = document;
  for (const key of path) value = isObject(value) && Object.hasOwn(value, key) ? value[key] : undefined;
  return value;
}

export function withValue(document: unknown, [key, ...rest]: readonly string[], to: unknown): unknown {
  if (key === undefined) return to;
  const known = isObject(document) ? document : {};
  const entries = Object.entries(known).filter(([name]) => name !== key);
  const value = withValue(Object.hasOwn(known, key) ? known[key] : undefined, rest, to);
  return Object.fromEntries(value === undefined ? entries : [...entries, [key, value]]);
}

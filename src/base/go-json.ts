/**
 * Decoders that follow Go's encoding/json: keys are case-insensitive, null and missing fields become the zero value,
 * unknown keys are ignored, and a type mismatch is rejected with Go's message.
 */
import { invalid } from "./errors.ts";

/** Decodes a JSON value or throws `invalid`. `path` names the field in the error message. */
export type Decoder<T> = (value: unknown, path: string) => T;
export type Decoded<S> = S extends Decoder<infer T> ? T : never;

const kindOf = (value: unknown): string =>
  value === null ? "null" : Array.isArray(value) ? "array" : typeof value === "boolean" ? "bool" : typeof value;

function mismatch(value: unknown, path: string, wanted: string): Error {
  return invalid(`json: cannot unmarshal ${kindOf(value)} into Go struct field ${path || "."} of type ${wanted}`);
}

const absent = (value: unknown): value is null | undefined => value === undefined || value === null;

export const str: Decoder<string> = (value, path) => {
  if (absent(value)) return "";
  if (typeof value !== "string") throw mismatch(value, path, "string");
  return value;
};

export const bool: Decoder<boolean> = (value, path) => {
  if (absent(value)) return false;
  if (typeof value !== "boolean") throw mismatch(value, path, "bool");
  return value;
};

/** An integer, represented as a double. */
export const int: Decoder<number> = (value, path) => {
  if (absent(value)) return 0;
  if (typeof value !== "number") throw mismatch(value, path, "int64");
  if (!Number.isInteger(value)) throw mismatch(value, path, "int64");
  return value;
};

export const num: Decoder<number> = (value, path) => {
  if (absent(value)) return 0;
  if (typeof value !== "number") throw mismatch(value, path, "float64");
  return value;
};

/** Decodes null and a missing field as undefined instead of the zero value. */
export function optional<T>(shape: Decoder<T>): Decoder<T | undefined> {
  return (value, path) => (absent(value) ? undefined : shape(value, path));
}

export function list<T>(item: Decoder<T>): Decoder<T[]> {
  return (value, path) => {
    if (absent(value)) return [];
    if (!Array.isArray(value)) throw mismatch(value, path, "[]");
    return value.map((entry) => item(entry, path));
  };
}

export function dict<T>(item: Decoder<T>): Decoder<Record<string, T>> {
  return (value, path) => {
    if (absent(value)) return {};
    if (typeof value !== "object" || Array.isArray(value)) throw mismatch(value, path, "map[string]");
    const out: Record<string, T> = Object.create(null);
    for (const [key, entry] of Object.entries(value)) out[key] = item(entry, `${path}.${key}`);
    return out;
  };
}

/** A list of strings that may be written as one string (Go's strslice). */
export const strOrList: Decoder<string[]> = (value, path) =>
  typeof value === "string" ? [value] : list(str)(value, path);

/** Passes the value through unchanged. */
export const anything: Decoder<unknown> = (value) => value;

/** A Go struct. Every field is present in the result. */
export function struct<F extends Record<string, Decoder<unknown>>>(
  fields: F,
): Decoder<{ [K in keyof F]: Decoded<F[K]> }> {
  const names = Object.keys(fields);
  const byLower = new Map(names.map((name) => [name.toLowerCase(), name]));
  return (value, path) => {
    if (!absent(value) && (typeof value !== "object" || Array.isArray(value))) throw mismatch(value, path, "struct");
    const seen: Record<string, unknown> = Object.create(null);
    for (const [key, entry] of Object.entries(value ?? {})) {
      const name = key in fields ? key : byLower.get(key.toLowerCase());
      if (name !== undefined) seen[name] = entry;
    }
    const out: Record<string, unknown> = {};
    for (const name of names) out[name] = fields[name]?.(seen[name], path ? `${path}.${name}` : name);
    return out as { [K in keyof F]: Decoded<F[K]> };
  };
}

/**
 * Whether a value of unknown type is a zero value: null, false, 0, an empty string or list, or a struct of those. Keys
 * that cannot name a field belong to a map, in which they are content.
 */
export function isZeroValue(value: unknown): boolean {
  if (Array.isArray(value)) return value.length === 0;
  if (typeof value !== "object" || value === null) return !value;
  return Object.entries(value).every(([key, entry]) => /^[a-z][\w-]*$/i.test(key) && isZeroValue(entry));
}

function unknownField(given: unknown, decoded: unknown, path: string): string | undefined {
  if (typeof given !== "object" || typeof decoded !== "object" || !given || !decoded) return undefined;
  for (const [key, value] of Object.entries(given)) {
    const inner = path ? `${path}.${key}` : key;
    const found = Object.hasOwn(decoded, key) ? unknownField(value, Reflect.get(decoded, key), inner) : inner;
    if (found !== undefined) return found;
  }
  return undefined;
}

/** Refuses the fields that `shape` ignores, or matches only regardless of case. */
export function strict<T>(shape: Decoder<T>): Decoder<T> {
  return (value, path) => {
    const decoded = shape(value, path);
    const field = unknownField(value, decoded, path);
    if (field !== undefined) throw invalid(`unknown field ${field}`);
    return decoded;
  };
}

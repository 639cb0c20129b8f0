/** Decoders that swarm specs need beyond those of `base/go-json.ts`. */
import { notImplemented } from "../../../base/errors.ts";
import { type Decoder, str } from "../../../base/go-json.ts";

function isZero(value: unknown): boolean {
  if (Array.isArray(value)) return value.length === 0;
  return typeof value === "object" && value !== null ? Object.values(value).every(isZero) : !value;
}

/**
 * Decodes a field that Docker knows and Skein does not implement. Unless the field is empty, it throws a 501 that names
 * the feature. `shape` lists the subfields that Docker reads; others are ignored, as they are everywhere else.
 */
export function unsupportedField(what: string, shape: Decoder<unknown>): Decoder<undefined> {
  return (value, path) => {
    if (!isZero(shape(value, path))) throw notImplemented(what);
    return undefined;
  };
}

/** Decodes a pointer to an empty Go struct: true if it is present. */
export const marker: Decoder<boolean> = (value) => value !== undefined && value !== null;

/** `[]byte`: base64 in JSON. */
export const base64: Decoder<Uint8Array> = (value, path) => {
  if (value === undefined || value === null) return new Uint8Array();
  return Buffer.from(str(value, path), "base64");
};

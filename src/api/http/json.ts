/** Large documents as JSON, a piece at a time, so that other requests are answered in between. */
import { createYielder } from "../../base/yield.ts";

/** Longer lists are written entry by entry. */
const LONG = 64;
/** Bytes that are handed on together. */
const PIECE = 64 * 1024;

/** The document with a newline, as `JSON.stringify` would write it. */
export async function jsonBytes(value: unknown, signal?: AbortSignal): Promise<Buffer[]> {
  const breathe = createYielder(signal);
  const parts: Buffer[] = [];
  let text = "";
  for (const piece of pieces(value)) {
    text += piece;
    if (text.length < PIECE) continue;
    parts.push(Buffer.from(text));
    text = "";
    await breathe();
  }
  return [...parts, Buffer.from(`${text}\n`)];
}

function* pieces(value: unknown): Generator<string> {
  if (Array.isArray(value) && value.length > LONG) {
    for (const [index, item] of value.entries()) yield `${index ? "," : "["}${JSON.stringify(item) ?? "null"}`;
    yield "]";
    return;
  }
  if (!isPlain(value) || !Object.values(value).some((entry) => Array.isArray(entry) && entry.length > LONG)) {
    yield JSON.stringify(value) ?? "null";
    return;
  }
  // Such as the answer of `system df`: a few long lists.
  let sign = "{";
  for (const [name, entry] of Object.entries(value)) {
    if (JSON.stringify(Array.isArray(entry) ? [] : entry) === undefined) continue;
    yield `${sign}${JSON.stringify(name)}:`;
    yield* pieces(entry);
    sign = ",";
  }
  yield "}";
}

const isPlain = (value: unknown): value is object =>
  typeof value === "object" && value !== null && !Array.isArray(value) && !("toJSON" in value);

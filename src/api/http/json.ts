/** Serializes large JSON documents incrementally, yielding to the event loop so that other requests are served. */
import { createYielder } from "../../base/yield.ts";

/** Longer lists are written entry by entry. */
const MAX_INLINE_ITEMS = 64;
/** Size of one output chunk in bytes. */
const CHUNK_BYTES = 64 * 1024;

/** Returns the same bytes as `JSON.stringify`, plus a newline. */
export async function jsonBytes(value: unknown, signal?: AbortSignal): Promise<Buffer[]> {
  const maybeYield = createYielder(signal);
  const parts: Buffer[] = [];
  let text = "";
  for (const piece of pieces(value)) {
    text += piece;
    if (text.length < CHUNK_BYTES) continue;
    parts.push(Buffer.from(text));
    text = "";
    await maybeYield();
  }
  return [...parts, Buffer.from(`${text}\n`)];
}

function* pieces(value: unknown): Generator<string> {
  if (Array.isArray(value) && value.length > MAX_INLINE_ITEMS) {
    for (const [index, item] of value.entries()) yield `${index ? "," : "["}${JSON.stringify(item) ?? "null"}`;
    yield "]";
    return;
  }
  if (
    !isPlain(value) ||
    !Object.values(value).some((entry) => Array.isArray(entry) && entry.length > MAX_INLINE_ITEMS)
  ) {
    yield JSON.stringify(value) ?? "null";
    return;
  }
  // An object with a few long lists, such as the `system df` response.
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

/**
 * What a later version wrote into a document beside what this one knows. It is kept apart from what is read, and put back
 * when the document is written: a version that knows it finds it again.
 */
interface Rest {
  /** Keys that were not read, with their values. */
  readonly keys: Readonly<Record<string, unknown>>;
  readonly within: ReadonlyMap<string, Rest>;
  /** Of a list's items, which are found again by what is known of them. */
  readonly items: readonly (readonly [item: string, rest: Rest])[];
}

export type { Rest };

type Node = Readonly<Record<string, unknown>>;
const isNode = (value: unknown): value is Node => typeof value === "object" && value !== null && !Array.isArray(value);

/** What is in `written` and not in `read`, which was made from it; undefined when that is nothing. */
export function unknownFieldsOf(written: unknown, read: unknown): Rest | undefined {
  if (Array.isArray(written) && Array.isArray(read) && written.length === read.length) {
    const items = written.flatMap((item: unknown, index) => {
      const rest = unknownFieldsOf(item, read[index]);
      return rest ? [[JSON.stringify(read[index]), rest] as const] : [];
    });
    return items.length > 0 ? { keys: {}, within: new Map(), items } : undefined;
  }
  if (!isNode(written) || !isNode(read)) return undefined;
  const keys: Record<string, unknown> = {};
  const within = new Map<string, Rest>();
  for (const [key, value] of Object.entries(written)) {
    const rest = key in read ? unknownFieldsOf(value, read[key]) : undefined;
    if (!(key in read)) keys[key] = value;
    else if (rest) within.set(key, rest);
  }
  return within.size > 0 || Object.keys(keys).length > 0 ? { keys, within, items: [] } : undefined;
}

/** `value` with the rest in its places, as far as these are still there. */
export function withUnknownFields(value: unknown, rest: Rest | undefined): unknown {
  if (!rest) return value;
  if (Array.isArray(value)) {
    const known = new Map(rest.items);
    return value.map((item: unknown) => withUnknownFields(item, known.get(JSON.stringify(item))));
  }
  if (!isNode(value)) return value;
  const whole: Record<string, unknown> = { ...value };
  for (const [key, inner] of rest.within) if (key in value) whole[key] = withUnknownFields(value[key], inner);
  return { ...rest.keys, ...whole };
}

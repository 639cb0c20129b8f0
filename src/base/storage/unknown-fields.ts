/**
 * Preserves fields that a later version wrote into a stored document. They are set aside on reading and merged back on
 * writing, so they survive a downgrade.
 */
interface Rest {
  /** The unknown keys and their values. */
  readonly keys: Readonly<Record<string, unknown>>;
  readonly within: ReadonlyMap<string, Rest>;
  /** The unknown fields of list items. An item is identified by the JSON of its known fields. */
  readonly items: readonly (readonly [item: string, rest: Rest])[];
}

export type { Rest };

type Node = Readonly<Record<string, unknown>>;
const isNode = (value: unknown): value is Node => typeof value === "object" && value !== null && !Array.isArray(value);

/** Returns the fields of `written` that are missing from `read`, its parsed form, or undefined if there are none. */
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

/** Merges the unknown fields back into `value`, wherever their parent objects still exist. */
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

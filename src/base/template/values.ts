/** The Go values that templates operate on, and how `fmt` formats them. */

/** `map[string]string`. */
export class GoMap {
  readonly entries: ReadonlyMap<string, string>;
  /** The value of `.key` for a missing key. If undefined, a missing key is an error. */
  readonly missing: string | undefined;

  constructor(entries: Readonly<Record<string, string>>, missing?: string) {
    this.missing = missing;
    this.entries = new Map(Object.entries(entries).sort(([a], [b]) => Buffer.compare(Buffer.from(a), Buffer.from(b))));
  }
}

/** `[]string`. */
export class GoSlice {
  readonly items: readonly string[];

  constructor(items: readonly string[]) {
    this.items = items;
  }
}

export class GoStruct {
  /** The type name in Go's error messages. A pointer type begins with "*". */
  readonly type: string;
  readonly fields: Readonly<Record<string, TemplateValue>>;

  constructor(type: string, fields: Readonly<Record<string, TemplateValue>>) {
    this.type = type;
    this.fields = fields;
  }
}

/** bigint is Go's int, number its float64, null its nil. */
export type TemplateValue = string | boolean | bigint | number | null | GoMap | GoSlice | GoStruct;

export function typeOf(value: TemplateValue): string {
  if (value === null) return "<nil>";
  if (value instanceof GoMap) return "map[string]string";
  if (value instanceof GoSlice) return "[]string";
  if (value instanceof GoStruct) return value.type;
  switch (typeof value) {
    case "string":
      return "string";
    case "boolean":
      return "bool";
    case "bigint":
      return "int";
    default:
      return "float64";
  }
}

/** Truth as `if`, `and`, `or` and `not` define it: any value but its type's zero value. A struct is always true. */
export function isTrue(value: TemplateValue): boolean {
  if (value === null) return false;
  if (value instanceof GoMap) return value.entries.size > 0;
  if (value instanceof GoSlice) return value.items.length > 0;
  if (value instanceof GoStruct) return true;
  return Boolean(value);
}

/** Formats a value as `%v` does. */
export function show(value: TemplateValue): string {
  if (value === null) return "<nil>";
  if (value instanceof GoMap)
    return `map[${[...value.entries].map(([key, element]) => `${key}:${element}`).join(" ")}]`;
  if (value instanceof GoSlice) return `[${value.items.join(" ")}]`;
  if (value instanceof GoStruct) {
    const text = `{${Object.values(value.fields).map(show).join(" ")}}`;
    return value.type.startsWith("*") ? `&${text}` : text;
  }
  return typeof value === "number" ? showFloat(value) : String(value);
}

/** The shortest representation that round-trips, with an exponent below 1e-4 and from 1e6 on. */
export function showFloat(value: number): string {
  if (Number.isNaN(value)) return "NaN";
  if (!Number.isFinite(value)) return value > 0 ? "+Inf" : "-Inf";
  const size = Math.abs(value);
  if (size !== 0 && (size < 1e-4 || size >= 1e6)) return exponent(value.toExponential());
  return Object.is(value, -0) ? "-0" : String(value);
}

/** Pads the exponent to two digits, as Go does. */
export const exponent = (text: string): string => text.replace(/e([+-])(\d)$/, "e$10$2");

/** `%q`: a Go string literal. `plain` escapes non-ASCII characters. */
export function quote(text: string, plain = false): string {
  let out = '"';
  for (const char of text) {
    const code = char.codePointAt(0) ?? 0;
    const named = namedValues.get(char);
    if (named) out += named;
    else if (code < 0x20 || code === 0x7f) out += `\\x${code.toString(16).padStart(2, "0")}`;
    else if ((plain && code > 0x7e) || /[\p{Cc}\p{Cf}\p{Cs}\p{Co}\p{Cn}\p{Zl}\p{Zp}]|(?! )\p{Zs}/u.test(char)) {
      out += code > 0xffff ? `\\U${code.toString(16).padStart(8, "0")}` : `\\u${code.toString(16).padStart(4, "0")}`;
    } else out += char;
  }
  return `${out}"`;
}

const namedValues = new Map([
  ['"', '\\"'],
  ["\\", "\\\\"],
  ["\x07", "\\a"],
  ["\b", "\\b"],
  ["\f", "\\f"],
  ["\n", "\\n"],
  ["\r", "\\r"],
  ["\t", "\\t"],
  ["\v", "\\v"],
]);

/** `%#U` of a character: U+0040 '@'. */
export function unicodeOf(char: string): string {
  const code = (char.codePointAt(0) ?? 0).toString(16).toUpperCase().padStart(4, "0");
  return /[\p{L}\p{M}\p{N}\p{P}\p{S} ]/u.test(char) ? `U+${code} '${char}'` : `U+${code}`;
}

/** `fmt.Sprint`, which puts a space between two operands if neither is a string. */
export function sprint(values: readonly TemplateValue[]): string {
  let out = "";
  for (const [at, value] of values.entries()) {
    if (at > 0 && typeof value !== "string" && typeof values[at - 1] !== "string") out += " ";
    out += show(value);
  }
  return out;
}

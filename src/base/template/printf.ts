/** Go's `fmt.Sprintf` for the values of templates. */
import {
  exponent,
  GoMap,
  GoSlice,
  GoStruct,
  quote,
  show,
  showFloat,
  type TemplateValue,
  typeOf,
  unicodeOf,
} from "./values.ts";

const directive = /%([-+# 0]*)(\d+|\*)?(?:\.(\d+|\*)?)?(?:\[(\d+)\])?([\s\S]|$)/gu;
/** Go rejects larger widths too. */
const MAX_WIDTH = 1_000_000;

interface FormatSpec {
  readonly flags: string;
  readonly width: number;
  /** -1 if unspecified. */
  readonly precision: number;
}

export function sprintf(format: string, args: readonly TemplateValue[]): string {
  let next = 0;
  let reordered = false;
  const out = format.replace(
    directive,
    (all, givenFlags: string, width: string, precision: string, index: string | undefined, verb: string) => {
      let flags = givenFlags;
      let errorMarks = "";
      const readNumber = (given: string | undefined, bad: string): number => {
        if (given !== "*") return given === undefined ? -1 : Number(given);
        const value = args[next++];
        if (typeof value === "bigint" && value >= -BigInt(MAX_WIDTH) && value <= BigInt(MAX_WIDTH))
          return Number(value);
        errorMarks += bad;
        return -1;
      };
      let fieldWidth = readNumber(width, "%!(BADWIDTH)");
      if (width === "*" && fieldWidth < -1) {
        flags += "-";
        fieldWidth = -fieldWidth;
      }
      const digits =
        all.slice(0, -1).includes(".") && precision === undefined ? 0 : readNumber(precision, "%!(BADPREC)");
      if (fieldWidth > MAX_WIDTH || digits > MAX_WIDTH) return `${errorMarks}%!(BADWIDTH)`;
      if (index !== undefined) {
        reordered = true;
        next = Number(index) - 1;
        if (next < 0 || next >= args.length) return `${errorMarks}%!${verb}(BADINDEX)`;
      }
      if (verb === "") return `${errorMarks}%!(NOVERB)`;
      if (verb === "%") return `${errorMarks}%`;
      if (next >= args.length) return `${errorMarks}%!${verb}(MISSING)`;
      const value = args[next++] ?? null;
      return errorMarks + formatOperand(verb, value, { flags, width: Math.max(fieldWidth, 0), precision: digits });
    },
  );
  const rest = args.slice(next);
  if (rest.length === 0 || reordered) return out;
  const extra = rest.map((value) => (value === null ? "<nil>" : `${typeOf(value)}=${show(value)}`));
  return `${out}%!(EXTRA ${extra.join(", ")})`;
}

function formatOperand(verb: string, value: TemplateValue, spec: FormatSpec): string {
  if (verb === "T") return pad(typeOf(value), spec);
  if (verb === "v" && spec.flags.includes("#")) return pad(goSyntax(value), spec);
  const bad = () => (value === null ? `%!${verb}(<nil>)` : `%!${verb}(${typeOf(value)}=${show(value)})`);
  if (value === null) return verb === "v" ? pad("<nil>", spec) : bad();
  if (typeof value === "string") return formatString(verb, value, spec) ?? bad();
  if (typeof value === "boolean") return verb === "t" || verb === "v" ? pad(String(value), spec) : bad();
  if (typeof value === "bigint") return formatInt(verb, value, spec) ?? bad();
  if (typeof value === "number") return formatFloat(verb, value, spec) ?? bad();
  if (verb === "v") return pad(spec.flags.includes("+") ? withFieldNames(value) : show(value), spec);
  if (value instanceof GoMap && (verb === "s" || verb === "q")) {
    const entries = [...value.entries].map(([key, each]) =>
      verb === "q" ? `${quote(key)}:${quote(each)}` : `${key}:${each}`,
    );
    return `map[${entries.join(" ")}]`;
  }
  return verb === "s" ? pad(show(value), spec) : bad();
}

function pad(text: string, { flags, width }: FormatSpec, zeros = false): string {
  const missing = width - [...text].length;
  if (missing <= 0) return text;
  if (flags.includes("-")) return text + " ".repeat(missing);
  if (!zeros || !flags.includes("0")) return " ".repeat(missing) + text;
  const sign = /^[+\- ]/.exec(text)?.[0] ?? "";
  return sign + "0".repeat(missing) + text.slice(sign.length);
}

function formatString(verb: string, value: string, spec: FormatSpec): string | undefined {
  const cut = spec.precision >= 0 ? [...value].slice(0, spec.precision).join("") : value;
  switch (verb) {
    case "s":
    case "v":
      return pad(cut, spec, true);
    case "q":
      return pad(
        spec.flags.includes("#") && !/[`\p{Cc}]/u.test(cut) ? `\`${cut}\`` : quote(cut, spec.flags.includes("+")),
        spec,
        true,
      );
    case "x":
    case "X": {
      const hex = Buffer.from(spec.precision >= 0 ? Buffer.from(value).subarray(0, spec.precision) : value).toString(
        "hex",
      );
      const spaced = spec.flags.includes(" ") ? hex.replace(/..(?=.)/g, "$& ") : hex;
      const text = spec.flags.includes("#") && hex !== "" ? `0x${spaced}` : spaced;
      return pad(verb === "X" ? text.toUpperCase() : text, spec, true);
    }
  }
  return undefined;
}

const bases = new Map([
  ["d", 10],
  ["v", 10],
  ["b", 2],
  ["o", 8],
  ["O", 8],
  ["x", 16],
  ["X", 16],
]);

function formatInt(verb: string, value: bigint, spec: FormatSpec): string | undefined {
  const size = value < 0n ? -value : value;
  const sign = value < 0n ? "-" : spec.flags.includes("+") ? "+" : spec.flags.includes(" ") ? " " : "";
  if (verb === "c" || verb === "q" || verb === "U") {
    const code = value >= 0n && value <= 0x10ffffn ? Number(value) : 0xfffd;
    const char = String.fromCodePoint(code >= 0xd800 && code < 0xe000 ? 0xfffd : code);
    if (verb === "c") return pad(char, spec);
    if (verb === "q") return pad(`'${char === "'" ? "\\'" : char === '"' ? char : quote(char).slice(1, -1)}'`, spec);
    const hex = `U+${value.toString(16).toUpperCase().padStart(4, "0")}`;
    return pad(spec.flags.includes("#") ? unicodeOf(char) : hex, spec);
  }
  const base = bases.get(verb);
  if (base === undefined) return undefined;
  let digits = size.toString(base);
  if (verb === "X") digits = digits.toUpperCase();
  if (spec.precision >= 0) digits = spec.precision === 0 && size === 0n ? "" : digits.padStart(spec.precision, "0");
  const sharp = spec.flags.includes("#");
  const prefix =
    verb === "O" ? "0o" : !sharp ? "" : base === 16 ? `0${verb}` : base === 2 ? "0b" : base === 8 ? "0" : "";
  // Zero padding goes between the sign or prefix and the digits.
  if (spec.precision < 0 && spec.flags.includes("0") && !spec.flags.includes("-")) {
    digits = digits.padStart(spec.width - sign.length, "0");
  }
  return pad(sign + prefix + digits, spec);
}

function formatFloat(verb: string, value: number, spec: FormatSpec): string | undefined {
  const { precision } = spec;
  const plus = spec.flags.includes("+") && value >= 0 ? "+" : spec.flags.includes(" ") && value >= 0 ? " " : "";
  const numeric = Number.isFinite(value);
  const signAndPad = (text: string) => pad(plus + (numeric ? text : showFloat(value).replace("+", "")), spec, numeric);
  switch (verb) {
    case "v":
      return signAndPad(precision < 0 ? showFloat(value) : general(value, precision));
    case "g":
    case "G": {
      const text = precision < 0 ? showFloat(value) : general(value, precision);
      return signAndPad(verb === "G" ? text.toUpperCase() : text);
    }
    case "f":
    case "F":
      return signAndPad(fixed(value, precision < 0 ? 6 : precision));
    case "e":
    case "E": {
      const text = exponent(value.toExponential(Math.min(precision < 0 ? 6 : precision, 100)));
      return signAndPad(verb === "E" ? text.toUpperCase() : text);
    }
  }
  return undefined;
}

function fixed(value: number, digits: number): string {
  if (Math.abs(value) < 1e21) return value.toFixed(Math.min(digits, 100)) + "0".repeat(Math.max(0, digits - 100));
  return BigInt(value).toString() + (digits > 0 ? `.${"0".repeat(digits)}` : "");
}

/** `%g` with this many significant digits, without trailing zeros. */
function general(value: number, digits: number): string {
  const precise = Math.min(Math.max(digits, 1), 100);
  const power = value === 0 ? 0 : Number(value.toExponential(precise - 1).split("e")[1]);
  if (power < -4 || power >= precise) {
    return exponent(
      value
        .toExponential(precise - 1)
        .replace(/(\.\d*?)0+e/, "$1e")
        .replace(".e", "e"),
    );
  }
  return value
    .toPrecision(precise)
    .replace(/(\.\d*?)0+$/, "$1")
    .replace(/\.$/, "");
}

/** `%+v`: with the names of fields. */
function withFieldNames(value: TemplateValue): string {
  if (!(value instanceof GoStruct)) return show(value);
  const fields = Object.entries(value.fields).map(([name, each]) => `${name}:${withFieldNames(each)}`);
  return `${value.type.startsWith("*") ? "&" : ""}{${fields.join(" ")}}`;
}

/** Formats a value in Go syntax, as `%#v` does. */
function goSyntax(value: TemplateValue): string {
  if (value === null) return "<nil>";
  if (typeof value === "string") return quote(value);
  if (value instanceof GoMap) {
    return `map[string]string{${[...value.entries].map(([key, each]) => `${quote(key)}:${quote(each)}`).join(", ")}}`;
  }
  if (value instanceof GoSlice) return `[]string{${value.items.map((item) => quote(item)).join(", ")}}`;
  if (typeof value === "object") {
    const fields = Object.entries(value.fields).map(([name, each]) => `${name}:${goSyntax(each)}`);
    return `${value.type.replace(/^\*/, "&")}{${fields.join(", ")}}`;
  }
  return show(value);
}

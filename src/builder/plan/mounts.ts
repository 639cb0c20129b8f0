/** Parses `RUN --mount` options, with BuildKit's rules and messages. Pure. */
import { invalid } from "../../base/errors.ts";

export interface RunMount {
  readonly type: "bind" | "cache" | "tmpfs" | "secret" | "ssh";
  /** A stage, an image or a named context; "" for the context. */
  readonly from: string;
  readonly source: string;
  /** "" for mount types that have a default target. */
  readonly target: string;
  readonly readonly: boolean;
  /** Size of a tmpfs in bytes. */
  readonly size: number | undefined;
  readonly id: string;
  readonly sharing: "shared" | "private" | "locked";
  readonly required: boolean;
  /** The environment variable that receives a secret. */
  readonly env: string | undefined;
  readonly mode: number | undefined;
  readonly uid: number | undefined;
  readonly gid: number | undefined;
}

/**
 * Whether a cache mount starts with the files of `from`, its seed. As in BuildKit, a mount that sets an owner or mode
 * but no `source` starts empty.
 */
export const isSeeded = ({ type, from, source, uid, gid, mode }: RunMount): boolean =>
  type === "cache" && from !== "" && (/[^./]/.test(source) || (uid ?? gid ?? mode) === undefined);

const spelled: Record<string, string> = {
  src: "source",
  dst: "target",
  destination: "target",
  ro: "readonly",
  rw: "readwrite",
};
const known = new Set([
  ...["type", "from", "source", "target", "readonly", "readwrite", "size", "id", "sharing", "required"],
  ...["env", "mode", "uid", "gid"],
]);
const truths: Record<string, boolean> = {
  "1": true,
  t: true,
  T: true,
  TRUE: true,
  true: true,
  True: true,
  "0": false,
  f: false,
  F: false,
  FALSE: false,
  false: false,
  False: false,
};

const isType = (text: string): text is RunMount["type"] => /^(?:bind|cache|tmpfs|secret|ssh)$/.test(text);
const isSharing = (text: string): text is RunMount["sharing"] => /^(?:shared|private|locked)$/.test(text);

export function parseMount(text: string, expand: (word: string) => string): RunMount {
  const options = new Map<string, string>();
  for (const field of csv(text)) {
    const equals = field.indexOf("=");
    const written = (equals < 0 ? field : field.slice(0, equals)).toLowerCase();
    const key = spelled[written] ?? written;
    if (!known.has(key)) {
      throw invalid(
        equals < 0 ? `invalid field '${field}' must be a key=value pair` : `unexpected key '${written}' in '${field}'`,
      );
    }
    if (equals < 0 && !["readonly", "readwrite", "required"].includes(key)) {
      throw invalid(`invalid field '${field}' must be a key=value pair`);
    }
    const value = equals < 0 ? "true" : field.slice(equals + 1);
    if (key === "from" && /\$./.test(value)) {
      throw invalid("'from' doesn't support variable expansion, define alias stage instead");
    }
    options.set(key, key === "from" ? value : expand(value));
  }
  return checked(options);
}

function checked(options: ReadonlyMap<string, string>): RunMount {
  const text = (key: string): string => options.get(key) ?? "";
  const type = text("type").toLowerCase() || "bind";
  if (!isType(type)) throw invalid(`unsupported mount type ${JSON.stringify(text("type"))}`);
  const only = (key: string, types: readonly string[]) => {
    if (options.has(key) && !types.includes(type)) throw invalid(`unexpected key '${key}' for mount type '${type}'`);
  };
  only("required", ["secret", "ssh"]);
  only("size", ["tmpfs"]);
  for (const key of ["mode", "uid", "gid"]) {
    if (options.has(key) && (type === "bind" || type === "tmpfs")) {
      throw invalid(`${key} not allowed for ${JSON.stringify(type)} type mounts`);
    }
  }
  const truth = (key: string): boolean | undefined => {
    const value = options.get(key);
    if (value === undefined) return undefined;
    const found = truths[value];
    if (found === undefined) throw invalid(`invalid value for ${key}: ${value}`);
    return found;
  };
  const number = (key: string, radix: 8 | 10): number | undefined => {
    const value = options.get(key);
    if (value === undefined) return undefined;
    const found = (radix === 8 ? /^[0-7]{1,11}$/ : /^\d{1,10}$/).test(value)
      ? Number.parseInt(value, radix)
      : Number.NaN;
    if (!(found < 2 ** 32)) throw invalid(`invalid value ${value} for ${key}`);
    return found;
  };
  const sharing = text("sharing").toLowerCase() || "shared";
  if (!isSharing(sharing)) throw invalid(`unsupported sharing value ${JSON.stringify(text("sharing"))}`);
  if (type === "secret") {
    if (text("from")) throw invalid("secret mount should not have a from");
    if (options.has("sharing")) throw invalid("secret mount should not define sharing");
    if (!text("source") && !text("target") && !text("id")) {
      throw invalid("invalid secret mount. one of source, target required");
    }
    if (text("source") && text("id")) throw invalid("both source and id can't be set");
  }
  if (options.has("sharing") && type !== "cache") throw invalid(`invalid cache sharing set for ${type} mount`);
  const written = truth("readwrite");
  return {
    type,
    from: text("from"),
    source: text("source"),
    target: text("target"),
    readonly: truth("readonly") ?? (written === undefined ? type !== "cache" && type !== "tmpfs" : !written),
    size: options.has("size") ? bytes(text("size")) : undefined,
    id: text("id"),
    sharing,
    required: truth("required") ?? false,
    env: options.get("env"),
    mode: number("mode", 8),
    uid: number("uid", 10),
    gid: number("gid", 10),
  };
}

/** Parses a size such as "64m" or "1.5g". The units are powers of 1024. */
function bytes(text: string): number {
  const [, amount, unit = ""] = /^(\d+(?:\.\d+)?) ?(?:([kmgtp])i?)?b?$/i.exec(text) ?? [];
  if (amount === undefined) throw invalid(`invalid value for size: ${text}`);
  return Math.floor(Number(amount) * 1024 ** " kmgtp".indexOf(unit.toLowerCase() || " "));
}

/** Splits comma-separated fields. A field in double quotes may contain commas. */
export function csv(text: string): string[] {
  const fields: string[] = [];
  let at = 0;
  for (;;) {
    if (text[at] === '"') {
      const end = /^"((?:[^"]|"")*)"(?=,|$)/.exec(text.slice(at));
      if (!end) throw invalid(`failed to parse csv mounts: extraneous or missing " in quoted-field`);
      fields.push((end[1] ?? "").replaceAll('""', '"'));
      at += end[0].length;
    } else {
      const comma = text.indexOf(",", at);
      const end = comma < 0 ? text.length : comma;
      fields.push(text.slice(at, end));
      at = end;
    }
    if (at >= text.length) return fields;
    at++;
  }
}

/** Patterns of file names, as .dockerignore, `--exclude` and the sources of COPY have them. Pure. */
import { posix } from "node:path";
import { invalid } from "../../base/errors.ts";
import { linearPattern } from "../../base/pattern.ts";
import { type Raw, rawOf } from "./raw.ts";

/** The lines of a .dockerignore that count. */
export function ignoreLines(text: string): string[] {
  return text
    .replace(/^\uFEFF/, "")
    .split("\n")
    .filter((line) => !line.startsWith("#"))
    .map((line) => line.trim())
    .filter(Boolean)
    .map((line) => {
      const not = line.startsWith("!") ? "!" : "";
      const rest = line.slice(not.length).trim();
      if (rest === "") return not;
      const clean = posix.normalize(rest).replace(/(?<=.)\/$/, "");
      return not + (clean.length > 1 ? clean.replace(/^\//, "") : clean);
    });
}

interface Pattern {
  readonly not: boolean;
  readonly test: (path: Raw) => boolean;
}

/** What each pattern says of the directory that is gone through: what holds for it holds for all below. */
export type Above = readonly boolean[];

export class Patterns {
  readonly #patterns: readonly Pattern[];
  /** Whether something below an excluded directory may be taken all the same. */
  readonly hasExceptions: boolean;

  constructor(lines: readonly string[]) {
    this.#patterns = lines
      .map((line) => line.trim())
      .filter(Boolean)
      .map((line) => {
        if (line === "!") throw invalid('illegal exclusion pattern: "!"');
        const not = line.startsWith("!");
        const clean = posix.normalize(not ? line.slice(1) : line).replace(/(?<=.)\/$/, "");
        return { not, test: matcher(rawOf(clean)) };
      });
    this.hasExceptions = this.#patterns.some(({ not }) => not);
  }

  get empty(): boolean {
    return this.#patterns.length === 0;
  }

  /** Whether a path is meant. `above` is what was said of its directory; the last pattern that fits decides. */
  match(path: Raw, above?: Above): { matched: boolean; above: Above } {
    let matched = false;
    const found = this.#patterns.map(({ not, test }, index) => {
      const fits = above?.[index] === true || (not === matched && test(path));
      if (fits) matched = !not;
      return fits;
    });
    return { matched, above: found };
  }
}

const special = /[.+()|{}$^]/;

/** `*` and `?` end at a slash, `**` does not; `**\/` may be nothing at all. */
function matcher(pattern: Raw): (path: Raw) => boolean {
  if (!/[*?[\\]/.test(pattern)) return (path) => path === pattern;
  let source = "^";
  for (let at = 0; at < pattern.length; at++) {
    const char = pattern[at] ?? "";
    if (char === "*" && pattern[at + 1] === "*") {
      at++;
      if (pattern[at + 1] === "/") at++;
      source += at + 1 >= pattern.length ? ".*" : "(?:.*/)?";
    } else if (char === "*") source += "[^/]*";
    else if (char === "?") source += "[^/]";
    else if (char === "\\") source += escaped(pattern[++at] ?? "\\");
    else if (char === "[") {
      const end = classEnd(pattern, at);
      source += classOf(pattern.slice(at + 1, end));
      at = end;
    } else source += special.test(char) ? `\\${char}` : char;
  }
  const regexp = compiled(`${source}$`, pattern);
  return (path) => regexp.test(path);
}

const escaped = (char: string): string => (/\w/.test(char) ? char : `\\${char}`);

function compiled(source: string, pattern: string): RegExp {
  try {
    // In what follows a dot is any byte.
    return linearPattern(source.replaceAll(".*", "[\\s\\S]*"));
  } catch {
    throw invalid(`syntax error in pattern ${JSON.stringify(pattern)}`);
  }
}

function classEnd(pattern: string, from: number): number {
  for (let at = from + 1; at < pattern.length; at++) {
    if (pattern[at] === "\\") at++;
    else if (pattern[at] === "]" && at > from + 1) return at;
  }
  throw invalid(`syntax error in pattern ${JSON.stringify(pattern)}`);
}

function classOf(text: string): string {
  const not = text.startsWith("^") ? "^" : "";
  return `[${not}${text.slice(not.length).replace(/\[/g, "\\[")}]`;
}

export const hasWildcards = (path: string): boolean => /[*?[]/.test(path.replace(/\\[\s\S]/g, ""));

/** One part of a path, between slashes. */
export const partMatcher = (part: Raw): ((name: Raw) => boolean) => matcher(part);

/** The pattern that fits this path alone. */
export const literally = (path: string): string => path.replace(/[*?[\\]/g, "\\$&");

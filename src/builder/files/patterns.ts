/** File name patterns for .dockerignore, `--exclude` and COPY sources. Pure. */
import { posix } from "node:path";
import { invalid } from "../../base/errors.ts";
import { encodingProblem } from "../../base/text-encoding.ts";
import { type Raw, displayPath, joinRaw, splitRaw } from "../../runtime/paths/byte-paths.ts";
import { globMatcher, type GlobMatcher, matchingBudget } from "./glob.ts";

/** Returns the patterns of a .dockerignore, without comments and blank lines. */
export function ignoreLines(text: string): string[] {
  return text
    .replace(/^\uFEFF/, "")
    .split("\n")
    .map((line, index) => {
      if (line.startsWith("#")) return "";
      const problem = encodingProblem(line);
      if (problem) throw invalid(`failed to read .dockerignore: line ${index + 1}: ${problem}`);
      return line.trim();
    })
    .filter(Boolean)
    .map((line) => {
      const not = line.startsWith("!") ? "!" : "";
      const rest = line.slice(not.length).trim();
      if (rest === "") return not;
      const clean = posix.normalize(rest).replace(/(?<=.)\/$/, "");
      return not + (clean.length > 1 ? clean.replace(/^\//, "") : clean);
    });
}

/** Limits the total length of the patterns to that of a .dockerignore. Variables could make `--exclude` far longer. */
const MAX_TOTAL_LENGTH = 1 << 20;

interface Pattern {
  readonly not: boolean;
  readonly test: GlobMatcher;
}

/** Each pattern's match result for the parent directory. A match applies to everything below it. */
export type PatternMatches = readonly boolean[];

export class Patterns {
  readonly #patterns: readonly Pattern[];
  /** Whether an exception pattern may include a path below an excluded directory. */
  readonly hasExceptions: boolean;

  constructor(lines: readonly string[]) {
    if (lines.reduce((total, line) => total + line.length, 0) > MAX_TOTAL_LENGTH)
      throw invalid("the file name patterns are too long");
    this.#patterns = lines
      .map((line) => line.trim())
      .filter(Boolean)
      .map((line) => {
        if (line === "!") throw invalid('illegal exclusion pattern: "!"');
        const not = line.startsWith("!");
        const clean = posix.normalize(not ? line.slice(1) : line).replace(/(?<=.)\/$/, "");
        return { not, test: globMatcher(clean) };
      });
    this.hasExceptions = this.#patterns.some(({ not }) => not);
  }

  get empty(): boolean {
    return this.#patterns.length === 0;
  }

  /** Matches a path. `inherited` is the result for its parent directory. The last matching pattern wins. */
  match(
    path: Raw,
    inherited?: PatternMatches,
    budget = matchingBudget(),
  ): { matched: boolean; inherited: PatternMatches } {
    budget.spend(this.#patterns.length + path.length);
    let matched = false;
    const found = this.#patterns.map(({ not, test }, index) => {
      const fits = inherited?.[index] === true || (not === matched && test(path, budget));
      if (fits) matched = !not;
      return fits;
    });
    return { matched, inherited: found };
  }

  /** Matches a path from the root, through all its parent directories. */
  matchesPath(path: Raw, budget = matchingBudget()): boolean {
    const parts = splitRaw(path);
    let found = this.match(parts[0] ?? "", undefined, budget);
    for (let end = 2; end <= parts.length; end++)
      found = this.match(joinRaw(parts.slice(0, end)), found.inherited, budget);
    return found.matched;
  }
}

export const hasWildcards = (path: string): boolean => /[*?[]/.test(path.replace(/\\[\s\S]/g, ""));

/** Returns a matcher for one path component. */
export const partMatcher = (part: Raw): ((name: Raw) => boolean) => globMatcher(String(displayPath(part)));

/** Escapes a path so that it only matches itself. */
export const literally = (path: string): string => path.replace(/[*?[\\]/g, "\\$&");

/** Patterns of file names, as .dockerignore, `--exclude` and the sources of COPY have them. Pure. */
import { posix } from "node:path";
import { invalid } from "../../base/errors.ts";
import { encodingProblem } from "../dockerfile/encoding.ts";
import { globMatcher } from "./glob.ts";
import { type Raw, shown } from "./byte-paths.ts";

/** The lines of a .dockerignore that count. */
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
        return { not, test: globMatcher(clean) };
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

export const hasWildcards = (path: string): boolean => /[*?[]/.test(path.replace(/\\[\s\S]/g, ""));

/** One part of a path, between slashes. */
export const partMatcher = (part: Raw): ((name: Raw) => boolean) => globMatcher(shown(part));

/** The pattern that fits this path alone. */
export const literally = (path: string): string => path.replace(/[*?[\\]/g, "\\$&");

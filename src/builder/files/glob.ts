/**
 * Matches one glob pattern character by character, as Go does. It avoids regular expressions, because V8's linear
 * engine only handles UTF-16 code units and its backtracking engine can take exponential time. Pure.
 */
import { invalid } from "../../base/errors.ts";
import { type Raw, rawOf } from "../../runtime/paths/byte-paths.ts";
import { InputBudget } from "../../base/budget.ts";

const SLASH = 0x2f;
const REPLACEMENT = 0xfffd;

type Token =
  | { readonly kind: "one" | "many"; readonly accepts: (char: number) => boolean; readonly rangeCount?: number }
  /** A double star inside a pattern. It matches the empty string, or anything that ends with a slash. */
  | { readonly kind: "directories" };

/** A step compares one character with one token. */
const MAX_STEPS = 16_000_000;

/** Limits the matching that is done without yielding to the event loop. */
export const matchingBudget = (): InputBudget =>
  new InputBudget(MAX_STEPS, "the file name patterns take too long to match");

export type GlobMatcher = (path: Raw, budget?: InputBudget) => boolean;

/** Compiles a pattern. `*` and `?` match no slash, while `**` matches any number of directories, including none. */
export function globMatcher(pattern: string): GlobMatcher {
  if (!/[*?[\\]/.test(pattern)) {
    const raw = rawOf(pattern);
    return (path) => path === raw;
  }
  const tokens = tokensOf(pattern);
  // Compare the pattern's literal prefix and suffix first, which rejects most paths cheaply.
  const start = rawOf(/^[^*?[\\]*/.exec(pattern)?.[0] ?? "");
  const end = rawOf(pattern.split(/[*?\]\\/]/).at(-1) ?? "");
  return (path, budget = matchingBudget()) =>
    path.startsWith(start) && path.endsWith(end) && matches(tokens, charactersOf(path), budget);
}

function matches(tokens: readonly Token[], chars: readonly number[], budget: InputBudget): boolean {
  // reached[n]: the tokens so far match the first n characters.
  let reached = [true, ...chars.map(() => false)];
  for (const token of tokens) {
    budget.spend(chars.length * (token.kind === "directories" ? 1 : (token.rangeCount ?? 1)));
    const next = [token.kind !== "one" && reached[0] === true];
    let earlier = false;
    for (const [at, char] of chars.entries()) {
      earlier ||= reached[at] === true;
      if (token.kind === "directories") next.push(reached[at + 1] || (earlier && char === SLASH));
      else if (token.kind === "many") next.push(reached[at + 1] || (next[at] === true && token.accepts(char)));
      else next.push(reached[at] === true && token.accepts(char));
    }
    if (!next.includes(true)) return false;
    reached = next;
  }
  return reached[chars.length] === true;
}

const sequence = /[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}|[\s\S]/g;

/** Decodes a path into code points. Each byte that is not valid UTF-8 counts as one character. */
const charactersOf = (path: Raw): number[] =>
  (path.match(sequence) ?? []).map((bytes) =>
    bytes < "\x80" ? bytes.charCodeAt(0) : (Buffer.from(bytes, "latin1").toString().codePointAt(0) ?? REPLACEMENT),
  );

/** Matches one token of a pattern: two stars, a character class, an escaped character, or any other character. */
const piece = /\*\*\/?|\[(?:\\[\s\S]|[^\\])(?:\\[\s\S]|[^\\\]])*\]|\\[\s\S]|[\s\S]/gu;
const range = /(\\[\s\S]|[\s\S])(?:-(\\[\s\S]|[\s\S]))?/gu;

const codeOf = (text: string): number => [...text].at(-1)?.codePointAt(0) ?? 0;

function tokensOf(pattern: string): Token[] {
  const malformed = () => invalid(`syntax error in pattern ${JSON.stringify(pattern)}`);
  // Throw at the first unclosed bracket. Each one makes `piece` scan the rest of the pattern, which would be quadratic.
  return Array.from(pattern.matchAll(piece), ({ 0: text, index }): Token => {
    if (text.startsWith("**")) {
      return index + text.length === pattern.length ? { kind: "many", accepts: () => true } : { kind: "directories" };
    }
    if (text === "*" || text === "?") return { kind: text === "*" ? "many" : "one", accepts: (char) => char !== SLASH };
    if (text === "[") throw malformed();
    if (!text.startsWith("[")) {
      const code = codeOf(text);
      return { kind: "one", accepts: (char) => char === code };
    }
    const not = text.startsWith("[^");
    const ranges = [...text.slice(not ? 2 : 1, -1).matchAll(range)].map(
      ([, low = "", high = low]) => [codeOf(low), codeOf(high)] as const,
    );
    if (ranges.some(([low, high]) => low > high)) throw malformed();
    return {
      kind: "one",
      rangeCount: Math.max(1, ranges.length),
      accepts: (char) => ranges.some(([low, high]) => low <= char && char <= high) !== not,
    };
  });
}

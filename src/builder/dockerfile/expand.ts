/** Variable expansion and quote removal by BuildKit's rules, which closely follow the shell's. Pure. */
import { invalid, messageOf } from "../../base/errors.ts";
import { safeRegExp } from "../../base/safe-regexp.ts";
import { dockerfileBudget, ITEM_COST } from "./budget.ts";
import type { InputBudget } from "../../base/budget.ts";

export type Variables = (name: string) => string | undefined;

export interface ExpandOptions {
  /** The Dockerfile's escape character. */
  readonly token: string;
  /** Limits the size of the results. All expansions whose results are kept share one budget. */
  readonly budget?: InputBudget;
  /** Preserve quotes and escape characters. */
  readonly keepQuotes?: boolean;
  readonly keepEscapes?: boolean;
  /** Leave unset variables unexpanded. */
  readonly keepUnset?: boolean;
  /** Treat quotes as ordinary characters, as in file content. */
  readonly plainQuotes?: boolean;
}

/** Expands the text as one word, preserving whitespace. */
export function expandWord(text: string, variables: Variables, options: ExpandOptions): string {
  return expand(text, variables, options);
}

/** Expands the text and splits it at unquoted whitespace, including whitespace in values. */
export function expandWords(text: string, variables: Variables, options: ExpandOptions): string[] {
  const words = new Words();
  expand(text, variables, options, words);
  return words.all();
}

function expand(text: string, variables: Variables, options: ExpandOptions, words?: Words): string {
  try {
    return new Expansion(text, variables, options).until(undefined, options.keepEscapes ?? false, words);
  } catch (error) {
    throw invalid(`failed to process ${JSON.stringify(text)}: ${messageOf(error)}`);
  }
}

const plainRun = /[^$'"<\\`}/]+/y;
const blank = /\s/;
const special = /[@*#?\-$!0]/;
const letter = /[\p{L}\p{Nd}_]/u;

class Words {
  readonly #words: string[] = [];
  #word = "";

  /** Appends text in which whitespace separates words. */
  loose(text: string): void {
    for (const char of text) {
      if (!blank.test(char)) this.#word += char;
      else if (this.#word !== "") this.#end();
    }
  }

  tight(text: string): void {
    this.#word += text;
  }

  #end(): void {
    this.#words.push(this.#word);
    this.#word = "";
  }

  all(): string[] {
    if (this.#word !== "") this.#end();
    return this.#words;
  }
}

class Expansion {
  readonly #text: string;
  readonly #variables: Variables;
  readonly #options: ExpandOptions;
  readonly #budget: InputBudget;
  #keepEscapes = false;
  #at = 0;

  constructor(text: string, variables: Variables, options: ExpandOptions) {
    this.#text = text;
    this.#budget = options.budget ?? dockerfileBudget();
    this.#budget.spend(text.length);
    this.#variables = (name) => {
      const value = variables(name);
      this.#budget.spend(value?.length ?? 0);
      return value;
    };
    this.#options = options;
  }

  #peek(): string {
    return this.#text[this.#at] ?? "";
  }

  #next(): string {
    return this.#text[this.#at++] ?? "";
  }

  /** Reads through `stop`, or to the end of the text. */
  until(stop: string | undefined, keepEscapes: boolean, words?: Words): string {
    const outside = this.#keepEscapes;
    this.#keepEscapes = keepEscapes;
    let text = "";
    const quotes = !this.#options.plainQuotes;
    for (let char = this.#peek(); char !== ""; char = this.#peek()) {
      if (char === stop) {
        this.#at++;
        this.#keepEscapes = outside;
        return text;
      }
      const [part, loose] = this.#part(char, quotes, keepEscapes);
      if (words) this.#budget.spend(part.length * ITEM_COST);
      if (loose) words?.loose(part);
      else words?.tight(part);
      text += part;
    }
    this.#keepEscapes = outside;
    if (stop !== undefined) throw new Error(`unexpected end of statement while looking for matching ${stop}`);
    return text;
  }

  /** Returns the next token, and whether whitespace in it separates words. */
  #part(char: string, quotes: boolean, keepEscapes: boolean): [text: string, loose: boolean] {
    if (char === "$") return [this.#dollar(), true];
    if (quotes && (char === "'" || char === '"')) return [this.#quoted(char), false];
    if (char === "<") return [this.#angles(), false];
    this.#at++;
    if (char !== this.#options.token) return [char + this.#plainText(), true];
    const escaped = this.#next();
    return [keepEscapes ? char + escaped : escaped, false];
  }

  /** Reads up to the next character that may have a meaning. Appending single characters takes far more memory. */
  #plainText(): string {
    plainRun.lastIndex = this.#at;
    const text = plainRun.exec(this.#text)?.[0] ?? "";
    this.#at += text.length;
    return text;
  }

  /** Reads "<", or "<<" with the blanks after it, so that "<< EOF" stays one word. */
  #angles(): string {
    const found = /^<(?:<[\t\r ]*)?/.exec(this.#text.slice(this.#at, this.#at + 64))?.[0] ?? "<";
    this.#at += found.length;
    return found;
  }

  #quoted(quote: string): string {
    const { token, keepQuotes } = this.#options;
    this.#at++;
    let text = keepQuotes ? quote : "";
    for (;;) {
      const char = this.#peek();
      if (char === "") {
        const kind = quote === "'" ? "single" : "double";
        throw new Error(`unexpected end of statement while looking for matching ${kind}-quote`);
      }
      if (quote === '"' && char === "$") {
        text += this.#dollar();
        continue;
      }
      this.#at++;
      if (char === quote) return keepQuotes ? text + quote : text;
      if (quote === '"' && char === token) {
        const escaped = this.#peek();
        const taken = escaped === '"' || escaped === "$" || escaped === token;
        if (this.#keepEscapes) text += char;
        if (escaped !== "") text += taken ? this.#next() : this.#keepEscapes ? "" : char;
      } else text += char + this.#plainText();
    }
  }

  #name(): string {
    const first = this.#peek();
    const from = this.#at;
    if (/\d/.test(first)) while (/\d/.test(this.#peek())) this.#at++;
    else if (special.test(first)) this.#at++;
    else while (letter.test(this.#peek())) this.#at++;
    return this.#text.slice(from, this.#at);
  }

  #dollar(): string {
    this.#at++;
    const { keepUnset = false } = this.#options;
    if (this.#peek() !== "{") {
      const name = this.#name();
      return name === "" ? "$" : (this.#variables(name) ?? (keepUnset ? `$${name}` : ""));
    }
    this.#at++;
    if (this.#peek() === "") throw new Error("syntax error: missing '}'");
    if (/[{}:]/.test(this.#peek())) throw new Error("syntax error: bad substitution");
    const name = this.#name();
    const value = this.#variables(name);
    const modifier = this.#next();
    if (modifier === "") throw new Error("syntax error: missing '}'");
    if (modifier === "}") return value ?? (keepUnset ? `\${${name}}` : "");
    if (modifier === "/") return this.#replaced(name, value, keepUnset);
    const emptyIsUnset = modifier === ":";
    const kind = emptyIsUnset ? this.#next() : modifier;
    const shown = emptyIsUnset ? `:${kind}` : kind;
    const pattern = kind === "#" || kind === "%";
    if (!/^[-+?#%]$/.test(kind) || (emptyIsUnset && pattern)) {
      throw new Error(`unsupported modifier (${shown}) in substitution`);
    }
    const word = this.#operand("}", pattern);
    if (keepUnset && value === undefined) return `\${${name}${shown}${word}}`;
    const there = value !== undefined && !(emptyIsUnset && value === "");
    if (kind === "-") return there ? value : word;
    if (kind === "+") return there ? word : "";
    if (kind === "?") {
      if (there) return value;
      throw new Error(`${name}: ${word || `is not allowed to be ${value === undefined ? "unset" : "empty"}`}`);
    }
    this.#spendOnMatch(value, word);
    const longest = word.startsWith(kind);
    return trimmed(value ?? "", longest ? word.slice(1) : word, kind, longest);
  }

  #operand(stop: "}" | "/", keepEscapes: boolean): string {
    try {
      return this.until(stop, keepEscapes);
    } catch (error) {
      if (this.#peek() !== "") throw error;
      throw new Error(`syntax error: missing '${stop}'`);
    }
  }

  /** ${name/pattern/new} and ${name//pattern/new}. */
  #replaced(name: string, value: string | undefined, keepUnset: boolean): string {
    const all = this.#peek() === "/";
    if (all) this.#at++;
    const pattern = this.#operand("/", true);
    const replacement = this.#operand("}", true);
    if (keepUnset && value === undefined) return `\${${name}/${all ? "/" : ""}${pattern}/${replacement}}`;
    this.#spendOnMatch(value, pattern);
    const wanted = globOf(pattern, true);
    return (value ?? "").replace(all ? global(wanted) : wanted, () => {
      this.#budget.spend(replacement.length);
      return replacement;
    });
  }

  /** Charges the budget for a pattern match, whose cost is the length of the value times the length of the pattern. */
  #spendOnMatch(value: string | undefined, pattern: string): void {
    this.#budget.spend(((value?.length ?? 0) + ITEM_COST) * (pattern.length + ITEM_COST));
  }
}

const global = (pattern: RegExp): RegExp => new RegExp(pattern.source, `${pattern.flags}g`);

/** Converts a shell pattern without bracket expressions to a greedy or lazy regular expression. */
function globOf(pattern: string, longest: boolean, anchor = ""): RegExp {
  let source = anchor;
  for (let at = 0; at < pattern.length; at++) {
    const char = pattern[at] ?? "";
    if (char === "*") source += longest ? "[\\s\\S]*" : "[\\s\\S]*?";
    else if (char === "?") source += "(?:[\\ud800-\\udbff][\\udc00-\\udfff]|[^\\ud800-\\udfff])";
    else if (char === "\\") {
      const next = pattern[at + 1] ?? "";
      if (next === "}" || next === "/") continue;
      if (!/^[*?\\]$/.test(next))
        throw new Error(`invalid pattern (${pattern}) in substitution: invalid escape '\\${next}'`);
      source += `\\${next}`;
      at++;
    } else source += char.replace(/[[\]{}.+()|^$]/, "\\$&");
  }
  return safeRegExp(source);
}

/** Implements prefix removal (${value#pattern}) and suffix removal (${value%pattern}). */
function trimmed(value: string, pattern: string, from: "#" | "%" | string, longest: boolean): string {
  if (from === "#") return value.replace(globOf(pattern, longest, "^"), "");
  // The shortest suffix is matched by reversing both the value and the pattern, with escape sequences kept intact.
  const reversedPattern = (pattern.match(/\\[\s\S]|[\s\S]/gu) ?? []).reverse().join("");
  const rest = [...value]
    .reverse()
    .join("")
    .replace(globOf(reversedPattern, longest, "^"), "");
  return [...rest].reverse().join("");
}

/**
 * Splits a Dockerfile into instructions, handling parser directives, line continuations, comments and here-documents.
 * The rules and messages are BuildKit's (`frontend/dockerfile/parser`). Pure.
 */
import { invalid, SkeinError } from "../../base/errors.ts";
import { encodingProblem } from "../../base/text-encoding.ts";
import { expandWords } from "./expand.ts";

export interface HereDocument {
  readonly name: string;
  /** Whether variables are expanded, which is the case if the delimiter is unquoted. */
  readonly expand: boolean;
  /** Whether leading tabs are stripped. */
  readonly chomp: boolean;
  readonly content: string;
}

export interface Instruction {
  /** The keyword in its original case, such as "run" or "RUN". */
  readonly keyword: string;
  /** The leading flags, each in the form "--name=value". */
  readonly flags: readonly string[];
  /** What follows the flags, on one line. */
  readonly rest: string;
  readonly documents: readonly HereDocument[];
  /** The whole instruction on one line, without here-documents. */
  readonly text: string;
  /** The first and last line of the instruction, 1-based. */
  readonly first: number;
  readonly last: number;
}

export interface Dockerfile {
  /** The escape character: a backslash, unless the "# escape=" directive changes it. */
  readonly token: string;
  /** The value of the "# syntax=" directive. */
  readonly syntax: string | undefined;
  /** The value of the "# check=" directive. */
  readonly check: string | undefined;
  readonly instructions: readonly Instruction[];
  readonly warnings: readonly { readonly text: string; readonly line: number }[];
}

/** Larger than any handwritten Dockerfile, and small enough to read into memory. */
export const MAX_DOCKERFILE = 4 * 1024 * 1024;
/** BuildKit's line length limit. */
const MAX_LINE = 65_535;
const MAX_INSTRUCTIONS = 10_000;

const directive = /^#\s*([a-zA-Z][a-zA-Z0-9]*)\s*=\s*(.*\S|.)\s*$/;
/** Only ASCII white space separates words: a file's name may contain a no-break or an ideographic space. */
const blanks = /[\t-\r ]+/;
export const fieldsOf = (text: string): string[] => text.split(blanks).filter(Boolean);

const isComment = (line: string): boolean => /^\s*#/.test(line);

/** An error at a line of a Dockerfile. */
export class DockerfileError extends SkeinError {
  readonly line: number;

  constructor(line: number, message: string) {
    super("invalid", message);
    this.line = line;
  }

  /** The error with its line in the message, for clients that display no source location. */
  get placed(): SkeinError {
    return /^dockerfile parse error/.test(this.message) ? this : parseError(this.line, this.message);
  }
}

/** Creates the error for a line that cannot be parsed. */
export const parseError = (line: number, message: string) =>
  new DockerfileError(line, `dockerfile parse error on line ${line}: ${message}`);

export function readDockerfile(source: string): Dockerfile {
  const lines = source.replace(/^\uFEFF/, "").split("\n");
  if (lines.at(-1) === "") lines.pop();
  const long = lines.findIndex((line) => line.length > MAX_LINE);
  if (long >= 0) throw parseError(long + 1, `dockerfile line greater than max allowed size of ${MAX_LINE}`);
  const { token, syntax, check } = directives(lines);
  const goesOn = continuation(token);
  const instructions: Instruction[] = [];
  const warnings: { text: string; line: number }[] = [];
  for (let at = 0; at < lines.length;) {
    const first = at + 1;
    let line = (lines[at++] ?? "").replace(/\r$/, "").trimStart();
    if (line === "" || line.startsWith("#")) continue;
    const parts: string[] = [];
    let empty = false;
    for (;;) {
      const cut = goesOn(line);
      parts.push(cut ?? line);
      if (cut === undefined) break;
      // Comments and blank lines inside a continuation are not part of the instruction.
      while (at < lines.length && (isComment(lines[at] ?? "") || (lines[at] ?? "").trim() === "")) {
        empty ||= !isComment(lines[at] ?? "");
        at++;
      }
      if (at >= lines.length) break;
      line = (lines[at++] ?? "").replace(/\r$/, "");
    }
    const text = parts.join("");
    if (text.trim() === "") continue;
    if (empty) warnings.push({ text: `Empty continuation line found in: ${text}`, line: at });
    checkEncoding(first, text);
    const head = split(text, token);
    const documents: HereDocument[] = [];
    for (const start of heads(head, text)) {
      const content: string[] = [];
      for (;;) {
        const next = lines[at++];
        if (next === undefined) throw parseError(first, "unterminated heredoc");
        const bare = next.replace(/(?<!\r)\r+$/, "");
        if ((start.chomp ? bare.replace(/^\t+/, "") : bare) === start.name) break;
        checkEncoding(at, next);
        content.push(`${next}\n`);
      }
      documents.push({ ...start, content: content.join("") });
    }
    if (instructions.length === MAX_INSTRUCTIONS)
      throw parseError(first, `the Dockerfile is too large: more than ${MAX_INSTRUCTIONS} instructions`);
    instructions.push({ ...head, documents, text: text.trim(), first, last: at });
  }
  if (instructions.length === 0) throw invalid("dockerfile parse error: file with no instructions");
  return { token, syntax, check, instructions, warnings };
}

function checkEncoding(line: number, text: string): void {
  const problem = encodingProblem(text);
  if (problem) throw parseError(line, problem);
}

function directives(lines: readonly string[]): Pick<Dockerfile, "token" | "syntax" | "check"> {
  const found = new Map<string, string>();
  // Skip a shebang line.
  const from = lines[0]?.startsWith("#!") ? 1 : 0;
  for (const [index, line] of lines.slice(from).entries()) {
    const [, name = "", value = ""] = directive.exec(line.trimStart()) ?? [];
    const key = name.toLowerCase();
    if (!["syntax", "escape", "check"].includes(key)) break;
    if (found.has(key)) throw parseError(from + index + 1, `only one ${key} parser directive can be used`);
    if (key === "escape" && value !== "\\" && value !== "`") {
      throw parseError(from + index + 1, `invalid escape token '${value}' does not match \` or \\`);
    }
    found.set(key, value);
  }
  const first = (name: string) => found.get(name)?.split(" ")[0];
  return { token: found.get("escape") ?? "\\", syntax: first("syntax"), check: first("check") };
}

/**
 * Returns a function that strips the continuation token from a line, or returns undefined if the token is absent or
 * escaped.
 */
function continuation(token: string): (line: string) => string | undefined {
  return (line) => {
    const bare = line.replace(/(?<![ \t])[ \t]+$/, "");
    return bare.endsWith(token) && !bare.endsWith(token + token) ? bare.slice(0, -1) : undefined;
  };
}

interface Head {
  readonly keyword: string;
  readonly flags: readonly string[];
  readonly rest: string;
}

/** Splits an instruction into keyword, flags and arguments. The flags end at "--" or at a word without that prefix. */
export function split(text: string, token: string): Head {
  const line = text.trim();
  const [, keyword = "", args = ""] = /^([^\t-\r ]+)\s*([\s\S]*)$/.exec(line) ?? [];
  const flags: string[] = [];
  let at = 0;
  while (args.startsWith("--", at)) {
    let word = "";
    let quote = "";
    let quoted = false;
    for (; at < args.length; at++) {
      const char = args[at] ?? "";
      if (char === token && at + 1 < args.length) word += args[++at] ?? "";
      else if (char === token) break;
      else if (quote !== "") {
        if (char === quote) quote = "";
        else word += char;
      } else if (char === "'" || char === '"') {
        quote = char;
        quoted = true;
      } else if (blanks.test(char)) break;
      else word += char;
    }
    while (blanks.test(args[at] ?? "")) at++;
    if (word === "--") break;
    if (word !== "" || quoted) flags.push(word);
    if (at >= args.length) break;
  }
  return { keyword, flags, rest: args.slice(at).trim() };
}

/** Returns the here-documents that an instruction opens. Only RUN, COPY and ADD have them, and not in JSON form. */
function heads({ keyword, rest }: Head, text: string): Omit<HereDocument, "content">[] {
  if (!text.includes("<<")) return [];
  const inner = /^onbuild$/i.test(keyword) ? split(rest, "\\") : { keyword, rest };
  if (!/^(?:run|copy|add)$/i.test(inner.keyword) || jsonList(inner.rest)) return [];
  let words: string[];
  try {
    words = expandWords(text, () => undefined, { token: "\\", keepQuotes: true, keepEscapes: true, keepUnset: true });
  } catch {
    return [];
  }
  return words.flatMap((word) => hereDocument(word) ?? []);
}

/** Parses a word that opens a here-document, such as "<<EOF", "<<-'EOF'" or "3<<EOF". Otherwise returns undefined. */
export function hereDocument(word: string): Omit<HereDocument, "content"> | undefined {
  const [, dash, raw = ""] = /^\d*<<(-?)\s*([^<]*)$/.exec(word) ?? [];
  if (raw === "") return undefined;
  const read = (keepQuotes: boolean) => expandWords(raw, () => undefined, { token: "\\", keepUnset: true, keepQuotes });
  const [name, ...more] = read(false);
  if (name === undefined || more.length > 0) return undefined;
  return { name, chomp: dash === "-", expand: read(true)[0] === name };
}

export const chomped = (content: string): string => content.replace(/^\t+/gm, "");

/** Parses a JSON array of strings. Returns undefined if the text is not a JSON array. */
export function jsonList(text: string): string[] | undefined {
  if (!text.trimStart().startsWith("[")) return undefined;
  let value: unknown;
  try {
    value = JSON.parse(text);
  } catch {
    return undefined;
  }
  if (!Array.isArray(value)) return undefined;
  const strings = value.filter((item) => typeof item === "string");
  if (strings.length < value.length) {
    throw invalid("when using JSON array syntax, arrays must be comprised of strings only");
  }
  return strings;
}

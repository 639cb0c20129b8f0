/** Keeps text from a container, an image or another node from acting on a terminal, a shell or a file's syntax. Pure. */

/** Control characters, line separators, and the characters that reorder the text around them. */
const controls = /[\p{Cc}\p{Zl}\p{Zp}\u202a-\u202e\u2066-\u2069]/gu;
const controlsInText = new RegExp(`[${controls.source}--[\\n\\t]]`, "gv");
const unicodeEscape = (char: string): string => `\\u${char.charCodeAt(0).toString(16).padStart(4, "0")}`;

/** Escapes control characters except line feeds and tabs. The escapes are JSON's, so a document keeps its value. */
export const printableText = (text: string): string => text.replace(controlsInText, unicodeEscape);

/** Escapes all control characters, for a value that must stay within its line. */
export const printableLine = (text: string): string =>
  text.replace(controls, (char) => (char === "\n" ? "\\n" : unicodeEscape(char)));

/** Copies a JSON document with every string on one line, so that its text form has only the formatter's lines. */
export const withPrintableLines = <T>(document: T): T =>
  JSON.parse(JSON.stringify(document), (_key, value) => (typeof value === "string" ? printableLine(value) : value));

/** Quotes an argument for a shell that Skein runs. */
export const singleQuoted = (text: string): string => `'${text.replaceAll("'", "'\\''")}'`;

/** Quotes an argument, if necessary, for a command that the user may copy into a shell. It stays on one line. */
export const shellWord = (text: string): string =>
  /^[\w@%+=:,./-]+$/.test(text) ? text : singleQuoted(printableLine(text));

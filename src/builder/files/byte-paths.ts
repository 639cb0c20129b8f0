/**
 * File names are bytes and need not be UTF-8, so paths are represented as Latin-1 strings with one character per byte.
 */

export type Raw = string;

export const rawOf = (text: string): Raw => Buffer.from(text).toString("latin1");
export const shown = (raw: Raw): string => Buffer.from(raw, "latin1").toString();

// biome-ignore lint/suspicious/noControlCharactersInRegex: all of ASCII is the same in both.
const ascii = /^[\x00-\x7f]*$/;

/** For calls of `node:fs`. */
export const place = (raw: Raw): string | Buffer => (ascii.test(raw) ? raw : Buffer.from(raw, "latin1"));

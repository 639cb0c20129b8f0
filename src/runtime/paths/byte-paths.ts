/**
 * File names are bytes and need not be UTF-8, so paths are represented as Latin-1 strings with one character per byte.
 */
import { posix } from "node:path";
import type { Raw, SettledPath } from "./calls.ts";

export type { Raw };

/** The functions of `node:path` for raw paths. They only cut and join, so their results are raw too. */
export const rawPath = posix as unknown as Record<
  "join" | "resolve" | "relative" | "normalize" | "dirname" | "basename",
  (...paths: Raw[]) => Raw
>;

/** A template tag that concatenates raw paths and ASCII literals. */
export function raw(literals: TemplateStringsArray, ...parts: Raw[]): Raw {
  return parts.reduce<string>((text, part, index) => text + part + literals[index + 1], literals[0] ?? "") as Raw;
}

/** Appends a name to a directory without normalizing either. The directory "" adds no slash. */
export const rawChild = (dir: Raw, name: Raw): Raw => (dir === "" ? name : (`${dir}/${name}` as Raw));

export const splitRaw = (path: Raw): Raw[] => path.split("/") as Raw[];
export const joinRaw = (names: readonly Raw[]): Raw => names.join("/") as Raw;
export const sliceRaw = (path: Raw, start: number, end?: number): Raw => path.slice(start, end) as Raw;

export const rawOfBytes = (bytes: Uint8Array): Raw =>
  Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString("latin1") as Raw;

/**
 * A path for messages. Decoding replaces invalid bytes, so the text may name another file. It is not a string, so that
 * no function accepts it as a path.
 */
export interface DisplayText {
  toString(): string;
  toJSON(): string;
}

export const rawOf = (text: string): Raw => rawOfBytes(Buffer.from(text));

export function displayPath(path: Raw): DisplayText {
  const decode = () => Buffer.from(path, "latin1").toString();
  return { toString: decode, toJSON: decode };
}

/** Returns the text that has exactly these bytes, or undefined if they are not UTF-8. */
export function exactText(path: Raw): string | undefined {
  const text = String(displayPath(path));
  return rawOf(text) === path ? text : undefined;
}

// biome-ignore lint/suspicious/noControlCharactersInRegex: all of ASCII is the same in both.
const ascii = /^[\x00-\x7f]*$/;

/** Converts a host path that a `Tree` has resolved into the argument of a file call. */
export const settledPath = (path: Raw): SettledPath =>
  (ascii.test(path) ? path : Buffer.from(path, "latin1")) as SettledPath;

/** Marks a path that the daemon or its operator chose. No container, image or archive may control any part of it. */
export const trustedPath = (path: string) => path as string & SettledPath;

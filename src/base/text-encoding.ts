/** Decodes a text file that a user has saved, and detects unusable encodings. Pure. */
import { isUtf8 } from "node:buffer";

/** Marks invalid bytes in a decoded text. It is a lone surrogate, which no valid text contains. */
const INVALID = "\udfff";

/**
 * Decodes UTF-8, or UTF-16 with a byte order mark, as Windows PowerShell writes it. Invalid bytes are only marked, for
 * `encodingProblem` to report, because they do no harm in a comment.
 */
export function decodeText(bytes: Buffer): string {
  const mark = bytes.toString("hex", 0, 2);
  if (mark === "fffe" || mark === "feff") {
    const units = Buffer.from(bytes.subarray(2, bytes.length - (bytes.length % 2)));
    return (mark === "feff" ? units.swap16() : units).toString("utf16le") + (bytes.length % 2 ? INVALID : "");
  }
  if (isUtf8(bytes)) return bytes.toString("utf8");
  return bytes
    .toString("latin1")
    .split("\n")
    .map((raw) => Buffer.from(raw, "latin1"))
    .map((line) => (isUtf8(line) ? line.toString("utf8") : line.toString("utf8").replaceAll("\ufffd", INVALID)))
    .join("\n");
}

/** Why a part of a decoded text cannot be used; undefined where it can. */
export function encodingProblem(text: string): string | undefined {
  if (text.includes("\0")) return "NUL character, as in UTF-16 without a byte order mark; save the file as UTF-8";
  return text.isWellFormed() ? undefined : "invalid UTF-8; save the file as UTF-8";
}

/**
 * Compiles untrusted regular expressions with V8's linear-time engine. The default engine backtracks, so a short
 * pattern can block the event loop indefinitely (ReDoS). The patterns are written for Go's RE2, which also lacks
 * lookaround and backreferences.
 */
import { setFlagsFromString } from "node:v8";

let isEnabled = false;

/** Throws SyntaxError for an invalid or unsupported pattern. */
export function safeRegExp(source: string): RegExp {
  // The flag is set lazily, because non-default flags invalidate the code cache of Node's built-in modules, which slows
  // every start.
  if (!isEnabled) setFlagsFromString("--enable-experimental-regexp-engine");
  isEnabled = true;
  return new RegExp(source, "l");
}

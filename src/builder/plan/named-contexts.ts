/** Finds the `--build-context` that replaces a stage or an image. Pure. */
import { normalise } from "../../base/image-reference.ts";
import type { Context } from "../types.ts";
import { formatPlatform, type Platform, parsePlatform } from "./platform.ts";

export interface NamedContext {
  /** The context's key in the request: "NAME" or "NAME::PLATFORM". */
  readonly key: string;
  readonly context: Context;
}

/**
 * Names are compared as image references, so "org/app" is "docker.io/org/app:latest". A platform-specific context takes
 * precedence.
 */
export function namedContext(
  contexts: ReadonlyMap<string, Context> | undefined,
  name: string,
  platform: Platform,
): NamedContext | undefined {
  let general: NamedContext | undefined;
  for (const [key, context] of contexts ?? []) {
    const [given = "", only] = key.split("::");
    if (canonicalContextName(given) !== canonicalContextName(name)) continue;
    if (only === undefined) general = { key, context };
    else if (formatPlatform(parsePlatform(only)) === formatPlatform(platform)) return { key, context };
  }
  return general;
}

export function canonicalContextName(name: string): string {
  try {
    return normalise(name);
  } catch {
    return name;
  }
}

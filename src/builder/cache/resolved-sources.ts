/**
 * Remembers what the tags of base images and the URLs of ADD last resolved to. It holds no content, so pruning the
 * cache leaves it alone.
 */
import { createHash } from "node:crypto";
import { isDeepStrictEqual } from "node:util";
import * as z from "zod";
import { messageOf } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import { readFileIfAny, writeFileAtomic } from "../../base/storage/file.ts";
import { parseDocument } from "../../base/storage/storage-versions.ts";

/** Beyond this number, the least recently used entries are dropped. */
const MAX_SOURCES = 2_000;

const resolution = z.looseObject({
  digest: z.string(),
  /** The validator that detects a change of the source: an ETag, a commit, or the ID of a local image. */
  version: z.string(),
});
const schema = z.object({ sources: z.record(z.string(), resolution) });

export type ResolvedSource = z.infer<typeof resolution>;

/** A source's key is hashed, because a URL may contain a password. */
export const sourceKeyOf = (...parts: readonly unknown[]): string =>
  createHash("sha256").update(JSON.stringify(parts)).digest("hex");

export class ResolvedSources {
  readonly #path: string;
  readonly #log: Logger;
  /** The most recently used entry is last. */
  #sources = new Map<string, ResolvedSource>();

  constructor(path: string, log: Logger) {
    this.#path = path;
    this.#log = log;
    try {
      const text = readFileIfAny(path);
      if (text !== undefined)
        this.#sources = new Map(Object.entries(schema.parse(parseDocument("build sources", text)).sources));
    } catch (error) {
      log.warn("failed to read the builder's resolved sources; they are resolved again", { error: messageOf(error) });
    }
  }

  get(key: string): ResolvedSource | undefined {
    const source = this.#sources.get(key);
    if (source && this.#sources.delete(key)) this.#sources.set(key, source);
    return source;
  }

  set(key: string, source: ResolvedSource): void {
    if (isDeepStrictEqual(this.get(key), source)) return;
    this.#sources.set(key, source);
    for (const oldest of this.#sources.keys().take(Math.max(0, this.#sources.size - MAX_SOURCES)))
      this.#sources.delete(oldest);
    try {
      writeFileAtomic(this.#path, JSON.stringify({ sources: Object.fromEntries(this.#sources) }));
    } catch (error) {
      this.#log.warn("failed to store the builder's resolved sources", { error: messageOf(error) });
    }
  }
}

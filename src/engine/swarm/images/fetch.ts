/**
 * Downloads an image from another node, through a manager. Neither the manager nor the sender is trusted, so the
 * content is verified against its digests.
 */
import { Semaphore } from "../../../base/async.ts";
import { memoize } from "../../../base/collections/memo.ts";
import { cpuPlatform } from "../../../base/cpu-level.ts";
import { invalid, messageOf, notFound } from "../../../base/errors.ts";
import { digestPattern, familiar, parseReference, repositoryOf } from "../../../base/image-reference.ts";
import { formatPlatform } from "../../../base/platform.ts";
import { Backoff } from "../../../base/time/backoff.ts";
import { sha256 } from "../../../runtime/images/content.ts";
import { mediaTypes, parseManifest } from "../../../runtime/images/manifest.ts";
import type { BlobSource } from "../../../runtime/types.ts";
import { askManagers, hasCode } from "./managers.ts";
import type { ImageHost } from "./types.ts";
import { fetchResponse, remoteBlobs, type Wire } from "./wire.ts";
import { parseLimitedJson } from "../../../base/budget.ts";

const MAX_MANIFEST_BYTES = 8 << 20;
/** A sender is given up after this many consecutive connections that brought no data. */
const MAX_STALLS = 3;
const retries = { firstMs: 250, maxMs: 4_000 };
/** Limits concurrent image transfers to three, the number of concurrent downloads of `docker pull`. */
const transfersInto = memoize((_store: ImageHost["store"]) => new Semaphore(() => 3));

export interface FetchRequest {
  /** An image id, or a full name with a digest or tag. */
  readonly reference: string;
  /** The image in the task's spec. */
  readonly image: string;
  /** The ID of the manager that is most likely to have the image. */
  readonly origin?: string;
  /** How long to retry while managers or senders are unreachable. */
  readonly patienceMs: number;
  readonly signal: AbortSignal;
}

/** Returns a function that waits before the next attempt, or returns false if there should be none. */
function retrier({ clock }: ImageHost, patienceMs: number, signal: AbortSignal): (error: unknown) => Promise<boolean> {
  const backoff = new Backoff(clock, retries);
  let deadline: number | undefined;
  return async (error) => {
    deadline ??= clock.steady() + patienceMs;
    if (!hasCode(error, "unavailable") || clock.steady() >= deadline) return false;
    await backoff.wait(signal);
    return true;
  };
}

/**
 * Downloads the blobs of one image, one at a time. An interrupted blob resumes on a new connection, from any sender.
 */
class Download implements BlobSource, Disposable {
  /** The current sender. */
  from: { top: string; nodeId: string; name: string } | undefined;
  received = 0;
  readonly #host: ImageHost;
  readonly #request: FetchRequest;
  readonly #skip: readonly string[];
  readonly #closed = new AbortController();
  readonly #signal: AbortSignal;
  #wire: Wire | undefined;
  #turn: Promise<void> = Promise.resolve();

  constructor(host: ImageHost, request: FetchRequest, skip: readonly string[]) {
    this.#host = host;
    this.#request = request;
    this.#skip = skip;
    this.#signal = AbortSignal.any([request.signal, this.#closed.signal]);
    this.#signal.addEventListener("abort", () => this.#wire?.abort(), { once: true });
  }

  /** Asks a manager to find a sender. `top` is the digest of the image's manifest, or of an index that lists it. */
  async connect(): Promise<{ wire: Wire; top: string }> {
    const { origin, reference } = this.#request;
    this.from = undefined;
    const { wire, response } = await askManagers(this.#host, origin, this.#signal, async (wire) => {
      await wire.send({ op: "fetch", reference, platform: formatPlatform(cpuPlatform()), skip: this.#skip });
      return await wire.receive(fetchResponse);
    });
    [this.#wire, this.from] = [wire, response];
    return { wire, top: response.top };
  }

  /** Retries until a manager and a sender are reachable again, so that the data received so far is not wasted. */
  async #reconnect(): Promise<Wire> {
    const retry = retrier(this.#host, this.#request.patienceMs, this.#signal);
    for (;;) {
      try {
        return (await this.connect()).wire;
      } catch (error) {
        if (!(await retry(error))) throw error;
      }
    }
  }

  async manifest(digest: string) {
    const parts: Uint8Array[] = [];
    for await (const part of this.blob(digest, MAX_MANIFEST_BYTES)) parts.push(part);
    const bytes = Buffer.concat(parts);
    if (sha256(bytes) !== digest) throw invalid(`manifest verification failed for digest ${digest}`);
    const { mediaType } = parseLimitedJson(bytes) as { mediaType?: unknown };
    return { bytes, digest, mediaType: typeof mediaType === "string" ? mediaType : mediaTypes.ociManifest };
  }

  async *blob(digest: string, maxSize: number): AsyncIterable<Uint8Array> {
    const before = this.#turn;
    const mine = Promise.withResolvers<void>();
    this.#turn = mine.promise;
    let isComplete = false;
    try {
      await before;
      yield* this.#resuming(digest, maxSize);
      isComplete = true;
    } finally {
      // End the download, because the unread rest of the blob would be mistaken for the next response.
      if (!isComplete) this.#closed.abort(new Error("the download of another layer failed"));
      mine.resolve();
    }
  }

  async *#resuming(digest: string, maxSize: number): AsyncIterable<Uint8Array> {
    for (let offset = 0, stalls = 0; ; stalls++) {
      this.#signal.throwIfAborted();
      const wire = this.#wire && !this.#wire.isClosed ? this.#wire : await this.#reconnect();
      try {
        const { size, chunks } = await remoteBlobs(wire, digest).open(digest, offset);
        if (offset + size > maxSize) throw invalid(`blob ${digest} is larger than expected`);
        for await (const chunk of chunks) {
          [offset, stalls] = [offset + chunk.length, 0];
          this.received += chunk.length;
          yield chunk;
        }
        return;
      } catch (error) {
        wire.abort();
        if (!hasCode(error, "unavailable") || stalls >= MAX_STALLS) throw error;
      }
    }
  }

  [Symbol.dispose](): void {
    this.#closed.abort(new Error("the download has ended"));
  }
}

/** Verifies that `top` matches the requested ID or digest, and returns the names to store the image under. */
async function namesFor(download: Download, top: string, { image, reference }: FetchRequest): Promise<string[]> {
  if (digestPattern.test(reference)) {
    const { config } = parseManifest((await download.manifest(top)).bytes);
    if (config.digest !== reference) throw invalid(`the manifest belongs to another image, ${config.digest}`);
    // Do not set the tag. It may name a user's own image, and a rollback needs another image with the same tag.
    return digestPattern.test(image) ? [] : [`${repositoryOf(parseReference(image))}@${top}`];
  }
  const parsed = parseReference(reference);
  if (parsed.digest !== undefined && parsed.digest !== top) throw invalid(`the manifest has another digest, ${top}`);
  return [...new Set([reference, `${repositoryOf(parsed)}@${top}`])];
}

/** Fetches the blobs that this node lacks from other nodes, and stores the image as fetched for a task. */
export async function fetchImage(host: ImageHost, request: FetchRequest): Promise<void> {
  const { image, signal } = request;
  const skip: string[] = [];
  const failures: string[] = [];
  const retry = retrier(host, request.patienceMs, signal);
  for (;;) {
    using download = new Download(host, request, skip);
    try {
      const id = await transfersInto(host.store).run(async () => {
        const { top } = await download.connect();
        return await host.store.take(download, top, {
          names: await namesFor(download, top, request),
          forTask: true,
          signal,
        });
      });
      const attributes = { name: familiar(image), from: download.from?.name ?? "", bytes: String(download.received) };
      host.log.info("image fetched from another node", { id, ...attributes });
      host.events.emit({ type: "image", action: "pull", id, attributes });
      return;
    } catch (error) {
      signal.throwIfAborted();
      const { from } = download;
      // Wait outside the semaphore, so that an unreachable image does not block other transfers.
      if (download.received === 0 && !from && (await retry(error))) continue;
      const isSendersFault =
        error instanceof SyntaxError || hasCode(error, "invalid", "notFound", "forbidden", "unavailable");
      if (!from || !isSendersFault || skip.includes(from.nodeId)) {
        throw failures.length === 0 ? error : notFound([...failures, messageOf(error)].join("; "));
      }
      host.log.warn("rejected another node's copy of an image", { image, from: from.name, error: messageOf(error) });
      failures.push(`the copy on ${from.name} was rejected: ${messageOf(error)}`);
      skip.push(from.nodeId);
    }
  }
}

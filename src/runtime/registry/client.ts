/** A client of one repository in a registry: OCI distribution v2 with token or basic authentication. */
import * as z from "zod";
import { type Clock, sleep, systemClock } from "../../base/time/clock.ts";
import { notFound, SkeinError } from "../../base/errors.ts";
import { pushAll } from "../../base/collections/list.ts";
import { backoffDelay } from "../../base/time/backoff.ts";
import { sha256 } from "../images/content.ts";
import { mediaTypes } from "../images/manifest.ts";
import { digestPattern, familiar, type Reference, repositoryOf } from "../../base/image-reference.ts";
import type { BlobDownload } from "../types.ts";
import { apiRootOf, type ConnectionOptions, RegistryConnection, type RegistryRequest } from "./connection.ts";
import { bodyOf, type Response } from "./http.ts";
import { registryErrorReason } from "./reason.ts";
import { layerRetries, noRetries, retryAfterMs, transientAfter, waitAfterError, waitAfterResponse } from "./retry.ts";
import { checkJsonValues, InputBudget, parseLimitedJson } from "../../base/budget.ts";

const manifestTypes = [
  mediaTypes.dockerManifest,
  mediaTypes.dockerList,
  mediaTypes.ociManifest,
  mediaTypes.ociIndex,
].join(", ");

const tagsResponse = z.object({ tags: z.array(z.string()).nullish() });

/** Default number of times that an interrupted download is resumed without progress. */
const ATTEMPTS = 5;
const resumeBackoff = { firstMs: 100, maxMs: 10_000 };

const MAX_TAG_LIST_BYTES = 32 << 20;
/** A smaller page counts as this size, which limits the number of requests. */
const MIN_TAG_PAGE_BYTES = 2048;

export interface FetchedManifest {
  readonly bytes: Buffer;
  readonly digest: string;
  readonly mediaType: string;
}

interface ClientOptions extends ConnectionOptions {
  readonly actions?: string;
  /** Base URL of a registry that is used in place of the reference's own. */
  readonly mirror?: string;
  /** The setting `max-download-attempts`. */
  readonly attempts?: number;
}

export class RegistryClient {
  readonly #reference: Reference;
  readonly #options: ClientOptions;
  readonly #actions: string;
  readonly #clock: Clock;
  #connection: RegistryConnection;

  constructor(reference: Reference, options: ClientOptions) {
    this.#reference = reference;
    this.#options = options;
    this.#actions = options.actions ?? "pull";
    this.#clock = options.clock ?? systemClock;
    const root = options.mirror ? new URL("v2/", options.mirror) : apiRootOf(reference.domain);
    const onDenied = (reason: string) => denied(reference, this.#actions, reason);
    this.#connection = new RegistryConnection(root, [this.#scope], onDenied, options);
  }

  get #scope(): string {
    return `repository:${this.#reference.path}:${this.#actions}`;
  }

  connect(): Promise<void> {
    return this.#connection.connect();
  }

  /**
   * Returns a client that may also read the repository `path`. It requests separate tokens, so that a refusal of the
   * wider scope does not affect this client.
   */
  alsoReading(path: string): RegistryClient {
    const other = new RegistryClient(this.#reference, this.#options);
    other.#connection = this.#connection.withScopes([this.#scope, `repository:${path}:pull`]);
    return other;
  }

  /** Retries a job of several requests as a whole. The job should send each request with the option `once`. */
  retry<T>(job: () => Promise<T>): Promise<T> {
    return this.#connection.retry(job);
  }

  /** A manifest by tag or digest, checked against the digest where there is one. */
  async manifest(tagOrDigest: string): Promise<FetchedManifest> {
    const verified = tagOrDigest.startsWith("sha256:");
    const headers = { accept: manifestTypes };
    // The body is read within the attempt, because the connection may also break after the headers.
    const { response, bytes } = await this.retry(async () => {
      const response = await this.request(this.url(`manifests/${tagOrDigest}`), { headers, verified, once: true });
      if (response.status !== 200) throw await this.refusal(response, tagOrDigest);
      return { response, bytes: await bodyOf(response) };
    });
    checkJsonValues(bytes);
    const digest = sha256(bytes);
    if (verified && digest !== tagOrDigest) {
      throw new SkeinError("internal", `manifest verification failed for digest ${tagOrDigest}`);
    }
    const mediaType = (response.headers["content-type"] ?? "").split(";")[0]?.trim() ?? "";
    return { bytes, digest, mediaType };
  }

  /**
   * Gets a manifest's digest with one HEAD request, if possible. Docker Hub does not count this against its pull limit.
   */
  async digestOf(tagOrDigest: string): Promise<string | undefined> {
    const head = { method: "HEAD", once: true, headers: { accept: manifestTypes } };
    // The subsequent GET request reports any error.
    const response = await this.request(this.url(`manifests/${tagOrDigest}`), head).catch(() => undefined);
    response?.body.resume();
    const digest = response?.status === 200 ? String(response.headers["docker-content-digest"]) : "";
    if (!digestPattern.test(digest)) return undefined;
    return tagOrDigest.startsWith("sha256:") ? tagOrDigest : digest;
  }

  /** The bytes of a blob; resumes a broken download. The reader checks the digest. */
  async *blob(digest: string, size: number, download: BlobDownload = {}): AsyncGenerator<Uint8Array> {
    const { attempts = ATTEMPTS, mirror } = this.#options;
    const { signal = this.#options.signal, onRetry } = download;
    // A mirror is not retried, because trying the next mirror or the registry itself is faster.
    const retries = { policy: mirror ? noRetries : layerRetries(attempts), onRetry };
    const request = { verified: true, retries, ...(signal && { signal }) };
    let offset = 0;
    for (let attempt = 0; offset < size || attempt === 0; attempt++) {
      let response: Response | undefined;
      try {
        const headers: Record<string, string> = offset > 0 ? { range: `bytes=${offset}-` } : {};
        response = await this.request(this.url(`blobs/${digest}`), { ...request, headers });
        if (response.status !== 200 && response.status !== 206) throw await this.refusal(response, digest, "blob");
        // A registry without range support restarts at offset 0.
        let skip = response.status === 206 ? 0 : offset;
        for await (const part of response.body) {
          const chunk = (part as Buffer).subarray(skip);
          skip = Math.max(0, skip - (part as Buffer).length);
          offset += chunk.length;
          if (offset > size) throw new SkeinError("internal", `blob ${digest} is larger than its descriptor says`);
          if (chunk.length === 0) continue;
          // As in containerd, only attempts without progress count.
          attempt = 0;
          yield chunk;
        }
        if (offset < size) throw new Error("unexpected EOF");
        return;
      } catch (error) {
        signal?.throwIfAborted();
        const wasRetried = !response && waitAfterError(error) !== undefined;
        if (error instanceof SkeinError || wasRetried || attempt >= attempts) throw error;
        await sleep(this.#clock, backoffDelay(resumeBackoff, attempt, this.#clock.random), signal);
      }
    }
  }

  /** A URL within this repository, such as "blobs/…". */
  url(path: string): URL {
    return new URL(`${this.#reference.path}/${path}`, this.#connection.root);
  }

  /** Resolves a `Location` header. A downgrade from TLS to plain HTTP is allowed only for an insecure registry. */
  follow(location: string | undefined): URL {
    if (!location) throw new SkeinError("internal", "the registry returned no upload location");
    const { root, insecure } = this.#connection;
    const url = new URL(location, root);
    if (root.protocol === "https:" && url.protocol !== "https:" && !insecure) {
      throw new SkeinError("internal", `the registry sends uploads from https to ${url.origin}`);
    }
    return url;
  }

  /** One request with the authorization that the registry requires. `once`: it is not retried. */
  request(url: URL, { once, ...request }: RegistryRequest & { readonly once?: boolean } = {}): Promise<Response> {
    return this.#connection.request(url, once ? { ...request, retries: { policy: noRetries } } : request);
  }

  /** All tags of the repository, from as many pages as the registry has. */
  async tags(): Promise<string[]> {
    const tags: string[] = [];
    const budget = new InputBudget(MAX_TAG_LIST_BYTES, "the registry's list of tags is too large");
    let next: URL | undefined = this.url("tags/list");
    while (next) {
      const response = await this.request(next);
      if (response.status !== 200) throw await this.refusal(response, undefined);
      const bytes = await bodyOf(response);
      budget.spend(Math.max(bytes.length, MIN_TAG_PAGE_BYTES));
      const page = tagsResponse.parse(parseLimitedJson(bytes)).tags ?? [];
      pushAll(tags, page);
      const more = /<([^>]+)>\s*;\s*rel="?next"?/.exec(String(response.headers.link ?? ""))?.[1];
      next = more !== undefined && page.length > 0 ? this.follow(new URL(more, next).href) : undefined;
    }
    return tags;
  }

  /** Converts an error response to Docker's message. `what` is undefined for a request about the whole repository. */
  async refusal(
    response: Response,
    what: string | undefined,
    doing: "manifest" | "blob" | "push" = "manifest",
  ): Promise<SkeinError> {
    const reason = await describe(response);
    const name = familiar(repositoryOf(this.#reference));
    const transient = transientAfter(waitAfterResponse(response));
    if (doing === "push") {
      const { auth } = this.#options;
      const denial = response.status === 401 || response.status === 403;
      if (denial && !auth?.username && !auth?.identitytoken && !auth?.registrytoken) {
        return new SkeinError("unauthorized", "no basic auth credentials");
      }
      return new SkeinError(denial ? "unauthorized" : "internal", reason, transient);
    }
    switch (response.status) {
      case 401:
      case 403:
        return denied(this.#reference, this.#actions, reason);
      case 404: {
        if (what === undefined) return notFound(`repository ${name} not found: ${reason}`);
        const separator = what.startsWith("sha256:") ? "@" : ":";
        return notFound(`${doing} for ${name}${separator}${what} not found: ${reason}`);
      }
      case 429:
        return new SkeinError("internal", reason, transient);
      default:
        return new SkeinError("internal", `error pulling ${name}: ${reason}`, transient);
    }
  }
}

/** The registry's reason, and when it allows a retry. */
async function describe(response: Response): Promise<string> {
  const given = (await registryErrorReason(response)) ?? `status ${response.status}`;
  const reason = response.status === 429 && !given.startsWith("toomanyrequests") ? `toomanyrequests: ${given}` : given;
  const waitMs = retryAfterMs(response);
  return waitMs ? `${reason} (retry after ${Math.ceil(waitMs / 1_000)} s)` : reason;
}

function denied(reference: Reference, actions: string, reason: string): SkeinError {
  const name = familiar(repositoryOf(reference));
  const action = actions.includes("push") ? "push" : "pull";
  return notFound(
    `${action} access denied for ${name}, repository does not exist or may require 'docker login': ${reason}`,
  );
}

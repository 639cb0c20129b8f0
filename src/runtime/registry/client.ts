/** A client of one repository in a registry: OCI distribution v2 with token or basic authentication. */
import { setTimeout as delay } from "node:timers/promises";
import * as z from "zod";
import { messageOf, notFound, SkeinError } from "../../base/errors.ts";
import { pushAll } from "../../base/list.ts";
import { sha256 } from "../images/content.ts";
import { mediaTypes } from "../images/manifest.ts";
import { digestPattern, familiar, type Reference, repositoryOf } from "../images/reference.ts";
import type { RegistryAuth } from "../types.ts";
import { parseChallenge } from "./challenge.ts";
import { bodyOf, type RequestOptions, type Response, send } from "./http.ts";
import { isTrouble, persistently, Trouble } from "./persist.ts";
import { isInsecure, noRules, type RegistryRules } from "./rules.ts";

const manifestTypes = [
  mediaTypes.dockerManifest,
  mediaTypes.dockerList,
  mediaTypes.ociManifest,
  mediaTypes.ociIndex,
].join(", ");

const tokenAnswer = z.object({ token: z.string().nullish(), access_token: z.string().nullish() });
const errorAnswer = z.object({
  errors: z.array(z.object({ code: z.string().nullish(), message: z.string().nullish() })),
});

const tagsAnswer = z.object({ tags: z.array(z.string()).nullish() });

/** How often a broken download is taken up again where it broke off, unless it is said. */
const ATTEMPTS = 5;
/** Before the first time; doubled each time. */
const FIRST_PAUSE_MS = 100;

export interface FetchedManifest {
  readonly bytes: Buffer;
  readonly digest: string;
  readonly mediaType: string;
}

/** `once`: part of a job that is done again as a whole. */
type Sent = Pick<RequestOptions, "method" | "body"> & { once?: boolean };

export class RegistryClient {
  readonly #reference: Reference;
  readonly #auth: RegistryAuth | undefined;
  readonly #signal: AbortSignal | undefined;
  readonly #insecure: boolean;
  readonly #actions: string;
  readonly #rules: RegistryRules;
  readonly #patient: boolean;
  readonly #attempts: number;
  /** What tokens are to allow in other repositories. */
  #otherScopes: readonly string[] = [];
  #base: URL;
  #authorization: string | undefined;

  /**
   * `mirror`: base URL of a registry that is asked in place of the reference's own. `patient`: one that is away for seconds
   * is asked again.
   */
  constructor(
    reference: Reference,
    options: {
      auth?: RegistryAuth;
      signal?: AbortSignal;
      actions?: string;
      rules?: RegistryRules | undefined;
      mirror?: string;
      patient?: boolean;
      attempts?: number;
    },
  ) {
    this.#rules = options.rules ?? noRules;
    this.#reference = reference;
    this.#auth = options.auth;
    this.#signal = options.signal;
    this.#actions = options.actions ?? "pull";
    this.#patient = options.patient ?? false;
    this.#attempts = options.attempts ?? ATTEMPTS;
    const host = reference.domain === "docker.io" ? "registry-1.docker.io" : reference.domain;
    this.#base = options.mirror ? new URL("v2/", options.mirror) : new URL(`https://${host}/v2/`);
    this.#insecure = isInsecure(this.#base.host, this.#rules);
  }

  /** Finds out how the registry is spoken to: TLS, or plain HTTP where that is allowed. */
  async connect(): Promise<void> {
    const secure = this.#base;
    const answered = async () => (await this.#sendOnce(this.#base)).body.resume();
    await this.#persistently(async () => {
      this.#base = secure;
      try {
        await answered();
      } catch (error) {
        if (!this.#insecure || secure.protocol === "http:") throw error;
        this.#base = new URL(secure.href.replace("https:", "http:"));
        await answered();
      }
    }).catch((error) => Promise.reject(this.#unreachable(error)));
  }

  /** A client that may also read another repository of the registry. It has tokens of its own, which may be refused. */
  alsoReading(path: string): RegistryClient {
    const other = new RegistryClient(this.#reference, {
      ...{ actions: this.#actions, rules: this.#rules },
      ...(this.#auth && { auth: this.#auth }),
      ...(this.#signal && { signal: this.#signal }),
    });
    other.#base = this.#base;
    other.#otherScopes = [`repository:${path}:pull`];
    return other;
  }

  /** Does a job of several requests again while the registry is in trouble. They are sent `once`. */
  persistently<T>(job: () => Promise<T>): Promise<T> {
    return this.#persistently(job);
  }

  #persistently<T>(job: () => Promise<T>, again?: (result: T) => boolean): Promise<T> {
    if (!this.#patient) return job();
    return persistently(job, { signal: this.#signal, ...(again && { again }) });
  }

  #unreachable(error: unknown): SkeinError {
    return new SkeinError("internal", `Get "${this.#base.href}": ${messageOf(error)}`, { cause: error });
  }

  /** A manifest by tag or digest, checked against the digest where there is one. */
  async manifest(tagOrDigest: string): Promise<FetchedManifest> {
    const url = new URL(`${this.#reference.path}/manifests/${tagOrDigest}`, this.#base);
    const response = await this.#authorized(url, { accept: manifestTypes });
    if (response.status !== 200) throw await this.refusal(response, tagOrDigest);
    const bytes = await bodyOf(response);
    const digest = sha256(bytes);
    if (tagOrDigest.startsWith("sha256:") && digest !== tagOrDigest) {
      throw new SkeinError("internal", `manifest verification failed for digest ${tagOrDigest}`);
    }
    const mediaType = (response.headers["content-type"] ?? "").split(";")[0]?.trim() ?? "";
    return { bytes, digest, mediaType };
  }

  /** The digest of that manifest, where the registry tells it at once. Docker Hub does not count this against its limit of pulls. */
  async digestOf(tagOrDigest: string): Promise<string | undefined> {
    const asked = { method: "HEAD", once: true } as const;
    // What is wrong is told by the request for the manifest itself.
    const response = await this.#authorized(
      this.url(`manifests/${tagOrDigest}`),
      { accept: manifestTypes },
      asked,
    ).catch(() => undefined);
    response?.body.resume();
    const digest = response?.status === 200 ? String(response.headers["docker-content-digest"]) : "";
    if (!digestPattern.test(digest)) return undefined;
    return tagOrDigest.startsWith("sha256:") ? tagOrDigest : digest;
  }

  /** The bytes of a blob; takes a broken download up again. The reader checks the digest. */
  async *blob(digest: string, size: number): AsyncGenerator<Uint8Array> {
    const url = new URL(`${this.#reference.path}/blobs/${digest}`, this.#base);
    let offset = 0;
    for (let attempt = 0; offset < size || attempt === 0; attempt++) {
      try {
        const response = await this.#authorized(url, offset > 0 ? { range: `bytes=${offset}-` } : {});
        if (response.status !== 200 && response.status !== 206) throw await this.refusal(response, digest);
        // A registry that knows no ranges begins at the beginning.
        let skip = response.status === 206 ? 0 : offset;
        for await (const part of response.body) {
          const chunk = (part as Buffer).subarray(skip);
          skip = Math.max(0, skip - (part as Buffer).length);
          offset += chunk.length;
          if (offset > size) throw new SkeinError("internal", `blob ${digest} is larger than its descriptor says`);
          if (chunk.length > 0) yield chunk;
        }
        if (offset < size) throw new Error("unexpected EOF");
        return;
      } catch (error) {
        this.#signal?.throwIfAborted();
        if (error instanceof SkeinError || attempt >= this.#attempts) throw error;
        await delay(FIRST_PAUSE_MS * 2 ** attempt, undefined, this.#signal ? { signal: this.#signal } : {});
      }
    }
  }

  /** An address in this repository: "blobs/…". */
  url(path: string): URL {
    return new URL(`${this.#reference.path}/${path}`, this.#base);
  }

  /** Where the registry sends an upload to; never from TLS to plain HTTP. */
  follow(location: string | undefined): URL {
    if (!location) throw new SkeinError("internal", "the registry does not say where to upload to");
    const url = new URL(location, this.#base);
    if (this.#base.protocol === "https:" && url.protocol !== "https:") {
      throw new SkeinError("internal", `the registry sends uploads from https to ${url.origin}`);
    }
    return url;
  }

  /** One request with whatever authorization the registry asks for. */
  request(url: URL, options: Sent & { headers?: Record<string, string> } = {}) {
    const { headers = {}, ...rest } = options;
    return this.#authorized(url, headers, rest);
  }

  #send(url: URL, headers: Record<string, string> = {}, { once = false, ...rest }: Sent = {}) {
    if (once) return this.#sendOnce(url, headers, rest);
    return this.#persistently(() => this.#sendOnce(url, headers, rest), inTrouble);
  }

  #sendOnce(url: URL, headers: Record<string, string> = {}, rest: Omit<Sent, "once"> = {}) {
    // Credentials are the registry's alone: an upload may lie with somebody else.
    const own = url.host === this.#base.host && this.#authorization;
    return send(url, {
      ...rest,
      headers: own ? { ...headers, authorization: own } : headers,
      insecure: this.#insecure,
      ...(this.#signal ? { signal: this.#signal } : {}),
    });
  }

  async #authorized(url: URL, headers: Record<string, string>, rest: Sent = {}): Promise<Response> {
    const first = await this.#send(url, headers, rest);
    if (first.status !== 401) return first;
    const challenge = parseChallenge(first.headers["www-authenticate"] ?? "");
    if (!challenge) return first;
    const authorization = challenge.scheme === "bearer" ? await this.#token(challenge.parameters) : basicOf(this.#auth);
    if (authorization === undefined) return first;
    first.body.resume();
    this.#authorization = authorization;
    return await this.#send(url, headers, rest);
  }

  async #token(parameters: Record<string, string>): Promise<string | undefined> {
    const { realm, service } = parameters;
    if (!realm) return undefined;
    const url = new URL(realm);
    if (url.protocol !== "https:" && !isInsecure(url.host, this.#rules)) {
      throw new SkeinError("internal", `the registry asks for credentials over plain HTTP: ${url.origin}`);
    }
    const asked = parameters.scope ?? `repository:${this.#reference.path}:${this.#actions}`;
    const scopes = [...new Set([...asked.split(" "), ...this.#otherScopes])];
    const signal = this.#signal ? { signal: this.#signal } : {};
    const insecure = isInsecure(url.host, this.#rules);
    let ask: () => Promise<Response>;
    if (this.#auth?.identitytoken) {
      const body = new URLSearchParams({
        grant_type: "refresh_token",
        service: service ?? "",
        scope: scopes.join(" "),
        client_id: "skein",
        refresh_token: this.#auth.identitytoken,
      }).toString();
      const headers = { "content-type": "application/x-www-form-urlencoded" };
      ask = () => send(url, { method: "POST", body, headers, insecure, ...signal });
    } else {
      if (service) url.searchParams.set("service", service);
      for (const scope of scopes) url.searchParams.append("scope", scope);
      const basic = basicOf(this.#auth);
      ask = () => send(url, { headers: basic ? { authorization: basic } : {}, insecure, ...signal });
    }
    const broken = (why: string) =>
      new SkeinError("internal", `the registry's token server ${url.origin} does not work: ${why}`);
    let response: Response;
    try {
      response = await this.#persistently(ask, inTrouble);
    } catch (error) {
      this.#signal?.throwIfAborted();
      throw broken(messageOf(error));
    }
    const body = await bodyOf(response);
    const reason = response.status === 200 ? undefined : reasonOf(body.toString("utf8"));
    if ([400, 401, 403].includes(response.status)) {
      throw denied(this.#reference, this.#actions, reason ?? "unauthorized: authentication required");
    }
    if (response.status !== 200) throw broken(`status ${response.status}${reason ? `, ${reason}` : ""}`);
    const token = tokenOf(body);
    if (!token) throw broken("there is no token in its answer");
    return `Bearer ${token}`;
  }

  /** All tags of the repository, from as many pages as the registry has. */
  async tags(): Promise<string[]> {
    const tags: string[] = [];
    let next: URL | undefined = this.url("tags/list");
    while (next) {
      const response = await this.#authorized(next, {});
      if (response.status !== 200) throw await this.refusal(response, undefined);
      const page = tagsAnswer.parse(JSON.parse((await bodyOf(response)).toString("utf8"))).tags ?? [];
      pushAll(tags, page);
      const more = /<([^>]+)>\s*;\s*rel="?next"?/.exec(String(response.headers.link ?? ""))?.[1];
      next = more !== undefined && page.length > 0 ? this.follow(new URL(more, next).href) : undefined;
    }
    return tags;
  }

  /** What Docker says when a registry says no. Without `what` the whole repository was asked for. */
  async refusal(response: Response, what: string | undefined, doing: "pull" | "push" = "pull"): Promise<SkeinError> {
    const body = (await bodyOf(response).catch(() => Buffer.alloc(0))).toString("utf8");
    const reason = reasonOf(body) ?? `status ${response.status}`;
    const name = familiar(repositoryOf(this.#reference));
    const passing = isTrouble(response.status) ? { cause: new Trouble(reason) } : {};
    if (doing === "push") {
      const denial = response.status === 401 || response.status === 403;
      if (denial && !this.#auth?.username && !this.#auth?.identitytoken) {
        return new SkeinError("unauthorized", "no basic auth credentials");
      }
      return new SkeinError(denial ? "unauthorized" : "internal", reason, passing);
    }
    switch (response.status) {
      case 401:
      case 403:
        return denied(this.#reference, this.#actions, reason);
      case 404: {
        if (what === undefined) return notFound(`repository ${name} not found: ${reason}`);
        const separator = what.startsWith("sha256:") ? "@" : ":";
        return notFound(`manifest for ${name}${separator}${what} not found: ${reason}`);
      }
      case 429:
        return new SkeinError("internal", `toomanyrequests: ${reason}`);
      default:
        return new SkeinError("internal", `error pulling ${name}: ${reason}`, passing);
    }
  }
}

function inTrouble(response: Response): boolean {
  if (!isTrouble(response.status)) return false;
  response.body.resume();
  return true;
}

function tokenOf(body: Buffer): string | undefined {
  try {
    const { token, access_token } = tokenAnswer.parse(JSON.parse(body.toString("utf8")));
    return token || access_token || undefined;
  } catch {
    return undefined;
  }
}

function denied(reference: Reference, actions: string, reason: string): SkeinError {
  const name = familiar(repositoryOf(reference));
  const action = actions.includes("push") ? "push" : "pull";
  return notFound(
    `${action} access denied for ${name}, repository does not exist or may require 'docker login': ${reason}`,
  );
}

function reasonOf(body: string): string | undefined {
  try {
    const [first] = errorAnswer.parse(JSON.parse(body)).errors;
    const code = first?.code?.toLowerCase().replaceAll("_", " ");
    return first && [code, first.message].filter(Boolean).join(": ");
  } catch {
    return undefined;
  }
}

function basicOf(auth: RegistryAuth | undefined): string | undefined {
  if (!auth?.username) return undefined;
  return `Basic ${Buffer.from(`${auth.username}:${auth.password ?? ""}`).toString("base64")}`;
}

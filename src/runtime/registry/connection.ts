/** Requests to one registry: over TLS or, where allowed, plain HTTP; with authorization and retries. */
import type { LookupAddress } from "node:dns";
import { type Clock, systemClock } from "../../base/time/clock.ts";
import { errnoOf, messageOf, SkeinError } from "../../base/errors.ts";
import type { RegistryAuth } from "../types.ts";
import { parseChallenge } from "./auth-challenge.ts";
import { RegistryAuthorizer } from "./authorizer.ts";
import { type RequestOptions, type Response, sendToRegistry } from "./http.ts";
import { resolveHost } from "../../base/http/resolver.ts";
import { noRetries, type RetryOptions, requestRetries, retry, retryRequest } from "./retry.ts";
import { isInsecure, isInsecureAddress, noRules, type RegistryRules } from "./registry-config.ts";

const DOCKER_HUB = "registry-1.docker.io";
/**
 * The most authentication challenges that one request answers, from the registry and the hosts that it redirects to.
 */
const MAX_CHALLENGES = 4;

export interface ConnectionOptions {
  readonly auth?: RegistryAuth;
  readonly signal?: AbortSignal;
  readonly rules?: RegistryRules | undefined;
  /** Transient failures are retried. */
  readonly patient?: boolean;
  readonly clock?: Clock;
}

export interface RegistryRequest extends Pick<RequestOptions, "method" | "body" | "signal"> {
  readonly headers?: Record<string, string>;
  /** The caller checks the response against a digest, so it may come over plain HTTP after a redirect. */
  readonly verified?: boolean;
  /** Replaces the connection's retry options. */
  readonly retries?: Pick<RetryOptions, "policy" | "onRetry">;
}

/** How a host may be contacted. */
type Security = Pick<RequestOptions, "insecure" | "addresses">;

/** The API root of the registry that image names call `domain`. */
export const apiRootOf = (domain: string): URL =>
  new URL(`https://${domain === "docker.io" ? DOCKER_HUB : domain}/v2/`);

export class RegistryConnection {
  readonly #options: ConnectionOptions;
  readonly #rules: RegistryRules;
  readonly #retries: RetryOptions;
  readonly #denied: (reason: string) => SkeinError;
  readonly #authorizer: RegistryAuthorizer;
  /** Authorizers without credentials for the hosts that this registry redirects to, by origin. */
  readonly #anonymous = new Map<string, RegistryAuthorizer>();
  readonly #scopes: readonly string[];
  #root: URL;
  #security: Security;

  /** `scopes`: what its tokens must allow. `denied`: the error for credentials that the token server rejects. */
  constructor(
    root: URL,
    scopes: readonly string[],
    denied: (reason: string) => SkeinError,
    options: ConnectionOptions,
  ) {
    const { auth, signal, clock = systemClock } = options;
    this.#options = options;
    this.#rules = options.rules ?? noRules;
    this.#retries = { policy: options.patient ? requestRetries : noRetries, clock, signal };
    this.#denied = denied;
    this.#root = root;
    this.#security = { insecure: isInsecure(root.host, this.#rules) };
    this.#scopes = scopes;
    this.#authorizer = this.#newAuthorizer(auth, scopes);
  }

  #newAuthorizer(auth: RegistryAuth | undefined, scopes: readonly string[]): RegistryAuthorizer {
    const { signal, clock = systemClock } = this.#options;
    return new RegistryAuthorizer({
      auth,
      scopes,
      clock,
      signal,
      denied: this.#denied,
      send: (url, request) => this.#sendToTokenServer(url, request),
    });
  }

  /** "https://host/v2/"; after `connect` possibly "http://host/v2/". */
  get root(): URL {
    return this.#root;
  }

  get insecure(): boolean {
    return this.#security.insecure ?? false;
  }

  /** A connection to the same registry with its own tokens. */
  withScopes(scopes: readonly string[]): RegistryConnection {
    const other = new RegistryConnection(this.#root, scopes, this.#denied, { ...this.#options, patient: false });
    other.#security = this.#security;
    return other;
  }

  /** Finds the protocol to use and the authentication that the registry requires. */
  async connect(): Promise<void> {
    const preferred = this.#root;
    try {
      const response = await this.retry(() => this.#ping(preferred));
      response.body.resume();
      if (this.#isChallenge(response)) this.#authorizer.pinged(response);
    } catch (error) {
      throw new SkeinError("internal", `Get "${this.#root.href}": ${messageOf(error)}`, { cause: error });
    }
  }

  async #ping(preferred: URL): Promise<Response> {
    this.#root = preferred;
    try {
      return await this.#send(preferred, {});
    } catch (error) {
      this.#options.signal?.throwIfAborted();
      const isUnresolved = ["ENOTFOUND", "EAI_AGAIN"].includes(errnoOf(error) ?? "");
      if (preferred.protocol === "http:" || isUnresolved) throw error;
      if (this.insecure) {
        this.#root = new URL(preferred.href.replace("https:", "http:"));
        return await this.#send(this.#root, {});
      }
      // The name may resolve into an insecure subnet. That is checked only after TLS has failed, so that a registry
      // with a valid certificate costs no second DNS query.
      this.#security = await this.#securityOf(preferred);
      if (!this.insecure) throw error;
      return await this.#ping(preferred);
    }
  }

  /**
   * Decides whether a host may be contacted insecurely. If its name resolves into an insecure subnet, connections are
   * pinned to those addresses, so that a later DNS response cannot extend the exemption to others.
   */
  async #securityOf({ host, hostname }: URL): Promise<Security> {
    if (isInsecure(host, this.#rules)) return { insecure: true };
    if (hostname === DOCKER_HUB) return {};
    const all = await resolveHost(hostname).catch((): LookupAddress[] => []);
    const addresses = all.filter(({ address }) => isInsecureAddress(address, this.#rules));
    return addresses.length > 0 ? { insecure: true, addresses } : {};
  }

  /** Retries a job of several requests as a whole. */
  retry<T>(job: () => Promise<T>): Promise<T> {
    return retry(job, this.#retries);
  }

  /** One request with the authorization that the registry requires. */
  async request(url: URL, request: RegistryRequest = {}): Promise<Response> {
    /** The Authorization header of the latest request in the chain of redirects. */
    let sent: string | undefined;
    const authorizeRedirect = async ({ host, origin }: URL) => {
      if (host === this.#root.host) return undefined;
      sent = await this.#anonymous.get(origin)?.header();
      return sent;
    };
    const attempt = async () => {
      // An upload may go to another host, which does not get the registry's credentials.
      sent = await (url.host === this.#root.host ? this.#authorizer.header() : authorizeRedirect(url));
      return await this.#send(url, { ...request, authorizeRedirect }, sent);
    };
    const retries = { ...this.#retries, ...request.retries, ...(request.signal && { signal: request.signal }) };
    for (const answered = new Set<RegistryAuthorizer>(); ;) {
      const response = await retryRequest(attempt, retries);
      const authorizer = this.#isChallenge(response) ? this.#authorizer : this.#anonymousFor(request, response);
      if (!authorizer || answered.has(authorizer) || answered.size === MAX_CHALLENGES) return response;
      answered.add(authorizer);
      authorizer.challenged(response, sent);
      if (!authorizer.canAuthorize) return response;
      response.body.resume();
    }
  }

  /**
   * Returns an anonymous authorizer if another host has challenged a read. A login, which has no scopes, is excluded,
   * because it must not succeed with an anonymous token.
   */
  #anonymousFor({ method = "GET" }: RegistryRequest, { status, url, headers }: Response) {
    const isRead = ["GET", "HEAD"].includes(method) && this.#scopes.length > 0;
    if (status !== 401 || url.host === this.#root.host || !isRead) return undefined;
    // The challenge's scope is preferred, because the repository may have another name on that host.
    const scope = parseChallenge(headers["www-authenticate"] ?? "")?.parameters.scope;
    if (!this.#anonymous.has(url.origin))
      this.#anonymous.set(url.origin, this.#newAuthorizer(undefined, scope ? scope.split(" ") : this.#scopes));
    return this.#anonymous.get(url.origin);
  }

  /**
   * Whether a response is a challenge from the registry itself. The target of a redirect must not be able to choose the
   * token server that receives the credentials.
   */
  #isChallenge({ status, url }: Response): boolean {
    return status === 401 && url.host === this.#root.host && (url.protocol === "https:" || this.#allowsPlainHttp);
  }

  get #allowsPlainHttp(): boolean {
    return this.insecure || this.#root.protocol === "http:";
  }

  #send(
    url: URL,
    { headers, verified, retries: _, ...rest }: RegistryRequest & Pick<RequestOptions, "authorizeRedirect">,
    authorization?: string,
  ) {
    const { signal } = this.#options;
    return sendToRegistry(url, {
      ...(signal && { signal }),
      ...rest,
      ...(url.hostname === this.#root.hostname ? this.#security : { insecure: this.insecure }),
      headers: { ...headers, ...(authorization && { authorization }) },
      allowsDowngrade: verified === true || this.insecure,
    });
  }

  async #sendToTokenServer(url: URL, request: Pick<RequestOptions, "method" | "headers" | "body">): Promise<Response> {
    const security = await this.#tokenServerSecurity(url);
    if (url.protocol !== "https:" && !security.insecure && !this.#allowsPlainHttp) {
      throw new SkeinError("internal", `the registry asks for credentials over plain HTTP: ${url.origin}`);
    }
    const { signal } = this.#options;
    return await sendToRegistry(url, { ...request, ...security, ...(signal && { signal }) });
  }

  /** The token server of an insecure registry is insecure too, as in Docker: GitLab's is on another port. */
  async #tokenServerSecurity(url: URL): Promise<Security> {
    if (this.insecure) return url.hostname === this.#root.hostname ? this.#security : { insecure: true };
    return url.protocol === "https:" ? { insecure: isInsecure(url.host, this.#rules) } : await this.#securityOf(url);
  }
}

/** The Authorization header for one registry: Basic credentials, or a bearer token that is renewed before it expires. */
import * as z from "zod";
import type { Clock } from "../../base/time/clock.ts";
import { messageOf, SkeinError } from "../../base/errors.ts";
import type { RegistryAuth } from "../types.ts";
import { type Challenge, mergeScopes, parseChallenge } from "./auth-challenge.ts";
import { bodyOf, type RequestOptions, type Response } from "./http.ts";
import { registryErrorReason } from "./reason.ts";
import { transientAfter, waitAfterError, waitAfterResponse } from "./retry.ts";

const tokenResponse = z.object({
  token: z.string().nullish(),
  access_token: z.string().nullish(),
  expires_in: z.number().catch(0),
});

/** The token specification's default and minimum. */
const MIN_LIFETIME_S = 60;
/** A token is renewed this long before it expires, so that it is still valid when the request arrives. */
const RENEWAL_MARGIN_MS = 10_000;

export interface RegistryAuthorizerOptions {
  readonly auth: RegistryAuth | undefined;
  /** What tokens must allow. Empty for a login, which requests no scope at all. */
  readonly scopes: readonly string[];
  readonly clock: Clock;
  readonly signal: AbortSignal | undefined;
  /** Sends a request to the token server. */
  readonly send: (url: URL, options: Pick<RequestOptions, "method" | "headers" | "body">) => Promise<Response>;
  /** The error for credentials that the token server rejects. */
  readonly denied: (reason: string) => SkeinError;
}

export class RegistryAuthorizer {
  readonly #options: RegistryAuthorizerOptions;
  #challenge: Challenge | undefined;
  #token: { readonly header: string; readonly renewAt: number } | undefined;
  /** Concurrent requests share one token request. */
  #pending: Promise<string> | undefined;

  constructor(options: RegistryAuthorizerOptions) {
    this.#options = options;
  }

  /** Records a 401 of the registry to a request that had the header `rejected`. */
  challenged(response: Pick<Response, "headers">, rejected?: string): void {
    const challenge = parseChallenge(response.headers["www-authenticate"] ?? "");
    // Harbor responds to an expired token with a Basic challenge; the Bearer challenge is needed to renew it.
    if (challenge && (challenge.scheme === "bearer" || this.#challenge?.scheme !== "bearer")) {
      this.#challenge = challenge;
    }
    if (this.#token?.header === rejected) this.#token = undefined;
  }

  /**
   * Records a 401 from the API root. The challenge's scope is dropped, because it names no real repository: GHCR sends
   * a placeholder.
   */
  pinged(response: Pick<Response, "headers">): void {
    this.challenged(response);
    this.#challenge &&= { ...this.#challenge, parameters: { ...this.#challenge.parameters, scope: "" } };
  }

  /** False before the first challenge, and for a Basic challenge without credentials. */
  get canAuthorize(): boolean {
    return this.#challenge?.scheme === "bearer" || (this.#challenge !== undefined && !!this.#options.auth?.username);
  }

  /**
   * Returns the Authorization header, and fetches a token if necessary. A transient failure of the token server is
   * thrown as a transient error, so that the caller retries the whole request.
   */
  async header(): Promise<string | undefined> {
    const { auth, clock } = this.#options;
    if (this.#challenge?.scheme !== "bearer") return this.#challenge && basicHeader(auth);
    if (auth?.registrytoken) return `Bearer ${auth.registrytoken}`;
    if (this.#token && clock.steady() < this.#token.renewAt) return this.#token.header;
    this.#pending ??= this.#fetchToken(this.#challenge).finally(() => {
      this.#pending = undefined;
    });
    return await this.#pending;
  }

  async #fetchToken({ parameters: { realm = "", service = "", scope = "" } }: Challenge): Promise<string> {
    const { clock, scopes: own, signal, denied } = this.#options;
    const url = URL.parse(realm);
    if (url?.protocol !== "https:" && url?.protocol !== "http:") {
      throw new SkeinError("internal", `the registry's token server ${JSON.stringify(realm)} is not an HTTP URL`);
    }
    const broken = (why: string, waitMs?: number) =>
      new SkeinError(
        "internal",
        `the registry's token server ${url.origin} does not work: ${why}`,
        transientAfter(waitMs),
      );
    // Our own scopes are requested along with the challenge's. Quay creates a repository only for a token with `push`,
    // which the challenge of a HEAD request does not name.
    const scopes = own.length > 0 ? mergeScopes([...own, ...scope.split(" ")]) : [];
    const response = await this.#requestToken(url, service, scopes).catch((error: unknown) => {
      signal?.throwIfAborted();
      throw error instanceof SkeinError ? error : broken(messageOf(error), waitAfterError(error));
    });
    if (response.status < 200 || response.status > 299) {
      const reason = await registryErrorReason(response);
      if ([400, 401, 403].includes(response.status)) throw denied(reason ?? "unauthorized: authentication required");
      throw broken(`status ${response.status}${reason ? `, ${reason}` : ""}`, waitAfterResponse(response));
    }
    const token = parseToken(await bodyOf(response));
    if (!token) throw broken("there is no token in its response");
    const renewAt = clock.steady() + token.lifetimeS * 1_000 - RENEWAL_MARGIN_MS;
    this.#token = { header: `Bearer ${token.value}`, renewAt };
    return this.#token.header;
  }

  #requestToken(url: URL, service: string, scopes: readonly string[]): Promise<Response> {
    const { auth, send } = this.#options;
    if (auth?.identitytoken) {
      const body = new URLSearchParams({
        grant_type: "refresh_token",
        service,
        scope: scopes.join(" "),
        client_id: "skein",
        refresh_token: auth.identitytoken,
      }).toString();
      return send(url, { method: "POST", body, headers: { "content-type": "application/x-www-form-urlencoded" } });
    }
    if (service) url.searchParams.set("service", service);
    for (const scope of scopes) url.searchParams.append("scope", scope);
    if (auth?.username) url.searchParams.set("account", auth.username);
    const authorization = basicHeader(auth);
    return send(url, { headers: authorization ? { authorization } : {} });
  }
}

function parseToken(body: Buffer): { value: string; lifetimeS: number } | undefined {
  try {
    const { token, access_token, expires_in } = tokenResponse.parse(JSON.parse(body.toString("utf8")));
    const value = token || access_token;
    return value ? { value, lifetimeS: Math.max(expires_in, MIN_LIFETIME_S) } : undefined;
  } catch {
    return undefined;
  }
}

function basicHeader(auth: RegistryAuth | undefined): string | undefined {
  if (!auth?.username) return undefined;
  return `Basic ${Buffer.from(`${auth.username}:${auth.password ?? ""}`).toString("base64")}`;
}

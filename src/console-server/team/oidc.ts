/** Sign-in through OpenID Connect: the authorization code flow with PKCE, implemented with openid-client. */
import { randomBytes } from "node:crypto";
import * as client from "openid-client";
import type { Clock } from "../../base/time/clock.ts";
import { forbidden, messageOf, SkeinError } from "../../base/errors.ts";
import type { TeamIdentity, OidcSettings } from "./users.ts";
import { isLoopback } from "../../base/net/address.ts";

/** The time allowed between starting a sign-in and the provider's callback. */
const SIGN_IN_TIMEOUT_MS = 10 * 60_000;
const MAX_PENDING = 1_000;
const TIMEOUT_S = 10;

interface PendingSignIn {
  readonly verifier: string;
  readonly nonce: string;
  readonly state: string;
  readonly until: number;
}

type SecretMethod = NonNullable<OidcSettings["authentication"]>;

interface KnownProvider {
  readonly key: string;
  readonly configs: Map<SecretMethod, Promise<client.Configuration>>;
  /** The method that the provider last accepted. */
  accepted?: SecretMethod;
}

const secretMethods = { client_secret_post: client.ClientSecretPost, client_secret_basic: client.ClientSecretBasic };

export class Oidc {
  readonly #clock: Clock;
  /** The redirect URI. */
  readonly #redirectUri: string;
  readonly #pending = new Map<string, PendingSignIn>();
  /** What is known about the provider; discarded when the settings change. */
  #provider: KnownProvider | undefined;

  constructor(redirectUri: string, clock: Clock) {
    this.#redirectUri = redirectUri;
    this.#clock = clock;
  }

  #known(settings: OidcSettings): KnownProvider {
    const key = JSON.stringify(settings);
    if (this.#provider?.key !== key) this.#provider = { key, configs: new Map() };
    return this.#provider;
  }

  /** Returns the provider's discovered configuration. It is cached until discovery fails or the settings change. */
  #config(settings: OidcSettings, method: SecretMethod = "client_secret_post"): Promise<client.Configuration> {
    const { configs } = this.#known(settings);
    const cached = configs.get(method);
    if (cached) return cached;
    const issuer = new URL(settings.issuer);
    if (issuer.protocol === "http:" && !isLoopback(issuer.hostname)) {
      throw forbidden(
        "the identity provider's URL must use https; with http, an attacker on the network could impersonate any user",
      );
    }
    const authentication = settings.secret === undefined ? undefined : secretMethods[method](settings.secret);
    const config = client.discovery(issuer, settings.client, settings.secret, authentication, {
      timeout: TIMEOUT_S,
      // Verify signatures even though the token comes directly from the provider; the check is cheap.
      execute: [
        client.enableNonRepudiationChecks,
        ...(issuer.protocol === "http:" ? [client.allowInsecureRequests] : []),
      ],
    });
    configs.set(method, config);
    config.catch(() => configs.delete(method));
    return config;
  }

  /**
   * Exchanges the authorization code for tokens. The client secret can be sent in two ways, and discovery does not say
   * which one this client is registered for. So the second is tried if the provider rejects the client, which it does
   * before it consumes the code.
   */
  async #exchangeCode(settings: OidcSettings, query: URLSearchParams, pending: PendingSignIn) {
    const known = this.#known(settings);
    const exchange = async (method: SecretMethod) => {
      const config = await this.#config(settings, method);
      const tokens = await client.authorizationCodeGrant(config, new URL(`${this.#redirectUri}?${query}`), {
        pkceCodeVerifier: pending.verifier,
        expectedNonce: pending.nonce,
        expectedState: pending.state,
        idTokenExpected: true,
      });
      known.accepted = method;
      return tokens;
    };
    const supported = (await this.#config(settings)).serverMetadata().token_endpoint_auth_methods_supported;
    const isBasicOnly = supported?.includes("client_secret_basic") && !supported.includes("client_secret_post");
    const first =
      settings.authentication ?? known.accepted ?? (isBasicOnly ? "client_secret_basic" : "client_secret_post");
    try {
      return await exchange(first);
    } catch (error) {
      if (settings.authentication || settings.secret === undefined || !isClientRejected(error)) throw error;
      return await exchange(first === "client_secret_post" ? "client_secret_basic" : "client_secret_post");
    }
  }

  /**
   * Starts a sign-in. The browser must return with `ticket`, which prevents login CSRF through another user's callback
   * link.
   */
  async begin(settings: OidcSettings): Promise<{ readonly to: string; readonly ticket: string }> {
    const config = await this.#config(settings).catch((error) => {
      throw unreachable(error);
    });
    const now = this.#clock.steady();
    for (const [known, { until }] of this.#pending) if (until < now) this.#pending.delete(known);
    const [oldest] = this.#pending.keys();
    if (oldest !== undefined && this.#pending.size >= MAX_PENDING) this.#pending.delete(oldest);
    const ticket = randomBytes(32).toString("base64url");
    const verifier = client.randomPKCECodeVerifier();
    const nonce = client.randomNonce();
    const state = client.randomState();
    this.#pending.set(ticket, { verifier, nonce, state, until: now + SIGN_IN_TIMEOUT_MS });
    const to = client.buildAuthorizationUrl(config, {
      redirect_uri: this.#redirectUri,
      scope: settings.scope,
      code_challenge: await client.calculatePKCECodeChallenge(verifier),
      code_challenge_method: "S256",
      nonce,
      state,
    });
    return { to: to.href, ticket };
  }

  async finish(settings: OidcSettings, query: URLSearchParams, ticket: string): Promise<TeamIdentity> {
    const pending = this.#pending.get(ticket);
    this.#pending.delete(ticket);
    if (!pending || pending.until < this.#clock.steady()) {
      throw new SkeinError("unauthorized", "the sign-in expired or was started in another browser; try again");
    }
    const config = await this.#config(settings);
    try {
      const tokens = await this.#exchangeCode(settings, query, pending);
      const tokenClaims = tokens.claims();
      if (!tokenClaims) throw new Error("it returned no ID token");
      // Some providers put only the subject in the ID token, so fetch the other claims from the UserInfo endpoint.
      const more =
        (tokenClaims.email === undefined || tokenClaims[settings.groups] === undefined) &&
        config.serverMetadata().userinfo_endpoint
          ? await client.fetchUserInfo(config, tokens.access_token, tokenClaims.sub)
          : {};
      return identityFromClaims({ ...more, ...tokenClaims }, settings.groups);
    } catch (error) {
      throw unreachable(error);
    }
  }
}

/** RFC 6749, section 5.2: `invalid_client`, with status 400 or 401. */
function isClientRejected(error: unknown): boolean {
  if (error instanceof client.WWWAuthenticateChallengeError) return true;
  return error instanceof client.ResponseBodyError && (error.status === 401 || error.error === "invalid_client");
}

/** Wraps a provider error. The library's message is only "unexpected …", so its cause is included. */
function unreachable(error: unknown): SkeinError {
  if (error instanceof SkeinError) return error;
  if (isClientRejected(error)) {
    const advice = "check client, secret and authentication under oidc in the users file";
    return new SkeinError("unauthorized", `the identity provider rejected the console's credentials: ${advice}`, {
      cause: error,
    });
  }
  const cause = error instanceof Error && error.cause instanceof Error ? `: ${error.cause.message}` : "";
  return new SkeinError("unauthorized", `the identity provider did not sign you in: ${messageOf(error)}${cause}`, {
    cause: error,
  });
}

/** Builds an identity from claims. The email address counts only if verified, since users can enter any address. */
export function identityFromClaims(claims: Readonly<Record<string, unknown>>, groups: string): TeamIdentity {
  const { email, email_verified, name, preferred_username, sub } = claims;
  const own = email_verified === true && typeof email === "string" ? [email] : [];
  const shown = [preferred_username, name].find((text) => typeof text === "string" && text !== "");
  const listed = claims[groups];
  return {
    by: "oidc",
    // Users choose their display names, so the subject is appended to make the name unique.
    name: own[0] ?? (shown ? `${shown} (${sub})` : String(sub)),
    names: [...own, String(sub)],
    groups: Array.isArray(listed) ? listed.filter((group) => typeof group === "string") : [],
  };
}

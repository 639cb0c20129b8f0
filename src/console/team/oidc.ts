/** Signing in with an identity provider: OpenID Connect's authorization code with PKCE, by openid-client. */
import { randomBytes } from "node:crypto";
import * as client from "openid-client";
import type { Clock } from "../../base/time/clock.ts";
import { forbidden, messageOf, SkeinError } from "../../base/errors.ts";
import type { TeamIdentity, OidcSettings } from "./users.ts";

/** Between the button and the way back. */
const PATIENCE_MS = 10 * 60_000;
const MAX_BEGUN = 1_000;
const TIMEOUT_S = 10;

interface Begun {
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

const isLoopback = (url: URL) => /^(?:127\.\d+\.\d+\.\d+|\[::1\]|localhost)$/.test(url.hostname);

export class Oidc {
  readonly #clock: Clock;
  /** Where the provider sends people back to. */
  readonly #back: string;
  readonly #begun = new Map<string, Begun>();
  /** What is known about the provider; discarded when the settings change. */
  #provider: KnownProvider | undefined;

  constructor(back: string, clock: Clock) {
    this.#back = back;
    this.#clock = clock;
  }

  #known(settings: OidcSettings): KnownProvider {
    const key = JSON.stringify(settings);
    if (this.#provider?.key !== key) this.#provider = { key, configs: new Map() };
    return this.#provider;
  }

  /** What the provider says of itself: asked for once, and again after it failed or the settings changed. */
  #config(settings: OidcSettings, method: SecretMethod = "client_secret_post"): Promise<client.Configuration> {
    const { configs } = this.#known(settings);
    const cached = configs.get(method);
    if (cached) return cached;
    const issuer = new URL(settings.issuer);
    if (issuer.protocol === "http:" && !isLoopback(issuer)) {
      throw forbidden("the identity provider's address is http: anybody on the way could sign in as anyone");
    }
    const authentication = settings.secret === undefined ? undefined : secretMethods[method](settings.secret);
    const config = client.discovery(issuer, settings.client, settings.secret, authentication, {
      timeout: TIMEOUT_S,
      // Signatures are checked although the token comes from the provider itself: that costs nothing here.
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
   * Discovery lists the methods of the provider, not the one that this client is registered for. So the other one is tried if
   * the provider rejects the client, which it does before it consumes the code.
   */
  async #exchangeCode(settings: OidcSettings, query: URLSearchParams, begun: Begun) {
    const known = this.#known(settings);
    const exchange = async (method: SecretMethod) => {
      const config = await this.#config(settings, method);
      const tokens = await client.authorizationCodeGrant(config, new URL(`${this.#back}?${query}`), {
        pkceCodeVerifier: begun.verifier,
        expectedNonce: begun.nonce,
        expectedState: begun.state,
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

  /** `ticket` is for this browser, and has to come back with it: nobody is signed in by a link of somebody else's. */
  async begin(settings: OidcSettings): Promise<{ readonly to: string; readonly ticket: string }> {
    const config = await this.#config(settings).catch((error) => {
      throw unreachable(error);
    });
    const now = this.#clock.steady();
    for (const [known, { until }] of this.#begun) if (until < now) this.#begun.delete(known);
    const [oldest] = this.#begun.keys();
    if (oldest !== undefined && this.#begun.size >= MAX_BEGUN) this.#begun.delete(oldest);
    const ticket = randomBytes(32).toString("base64url");
    const verifier = client.randomPKCECodeVerifier();
    const [nonce, state] = [client.randomNonce(), client.randomState()];
    this.#begun.set(ticket, { verifier, nonce, state, until: now + PATIENCE_MS });
    const to = client.buildAuthorizationUrl(config, {
      redirect_uri: this.#back,
      scope: settings.scope,
      code_challenge: await client.calculatePKCECodeChallenge(verifier),
      code_challenge_method: "S256",
      nonce,
      state,
    });
    return { to: to.href, ticket };
  }

  async finish(settings: OidcSettings, query: URLSearchParams, ticket: string): Promise<TeamIdentity> {
    const begun = this.#begun.get(ticket);
    this.#begun.delete(ticket);
    if (!begun || begun.until < this.#clock.steady()) {
      throw new SkeinError("unauthorized", "signing in took too long, or began in another browser: try again");
    }
    const config = await this.#config(settings);
    try {
      const tokens = await this.#exchangeCode(settings, query, begun);
      const told = tokens.claims();
      if (!told) throw new Error("it gave no identity");
      // Some providers tell no more than the subject in the token.
      const more =
        (told.email === undefined || told[settings.groups] === undefined) && config.serverMetadata().userinfo_endpoint
          ? await client.fetchUserInfo(config, tokens.access_token, told.sub)
          : {};
      return identityOf({ ...more, ...told }, settings.groups);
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

/** The library's own words are "unexpected …"; the cause has the reason. */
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

/** An address counts only where the provider says that it is the person's own: others can be typed in by anybody. */
export function identityOf(claims: Readonly<Record<string, unknown>>, groups: string): TeamIdentity {
  const { email, email_verified, name, preferred_username, sub } = claims;
  const own = email_verified === true && typeof email === "string" ? [email] : [];
  const shown = [preferred_username, name].find((text) => typeof text === "string" && text !== "");
  const listed = claims[groups];
  return {
    by: "oidc",
    // People choose such names themselves: the subject says which of two it was.
    name: own[0] ?? (shown ? `${shown} (${sub})` : String(sub)),
    names: [...own, String(sub)],
    groups: Array.isArray(listed) ? listed.filter((group) => typeof group === "string") : [],
  };
}

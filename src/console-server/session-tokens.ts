/**
 * Tokens of the single-user console. A link's key opens one session; only the page that redeemed it can retry, in case
 * the response was lost. Sessions end with the process. Cookies are not used, because they are not isolated by port and
 * would be sent to any other server on 127.0.0.1.
 */
import { randomBytes } from "node:crypto";
import type { Clock } from "../base/time/clock.ts";
import { isSameSecret } from "../base/constant-time.ts";

const LINK_TTL_MS = 5 * 60_000;
/** The limit on links and on sessions. Tabs share a session, so one user needs few. */
const MAX_TOKENS = 100;

interface Link {
  readonly key: string;
  readonly until: number;
  /** The session that the link opened, and the secret of the page that redeemed it. */
  readonly opened?: { readonly session: string; readonly by: string };
}

export class SessionTokens {
  readonly #clock: Clock;
  #links: Link[] = [];
  #sessions: string[] = [];

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Creates a key that opens one session within five minutes. */
  link(): string {
    const key = randomBytes(32).toString("base64url");
    this.#links = [...this.#links, { key, until: this.#clock.steady() + LINK_TTL_MS }].slice(-MAX_TOKENS);
    return key;
  }

  /**
   * Redeems a key for a session. Returns undefined if the key is used, expired or unknown. `by` is an idempotency key
   * that the page generated: repeating the call with both values returns the same session.
   */
  open(given: string, by = ""): string | undefined {
    const found = this.#links.find(({ key }) => isSameSecret(key, given));
    if (!found || found.until < this.#clock.steady()) return undefined;
    if (found.opened) return isSameSecret(found.opened.by, by) ? found.opened.session : undefined;
    const session = randomBytes(32).toString("base64url");
    this.#links = this.#links.map((link) => (link === found ? { ...link, opened: { session, by } } : link));
    this.#sessions = [...this.#sessions, session].slice(-MAX_TOKENS);
    return session;
  }

  isSession(given: string): boolean {
    return this.#sessions.some((session) => isSameSecret(session, given));
  }
}

/**
 * Keys of the console. A link's key opens one session and is worth nothing afterwards, but to the page that has used it and got
 * no answer; sessions end with the process. No cookies: all ports of a host share them, so any other server on 127.0.0.1 would
 * be sent them.
 */
import { randomBytes } from "node:crypto";
import type { Clock } from "../base/time/clock.ts";
import { isSameSecret } from "../base/constant-time.ts";

const LINK_MS = 5 * 60_000;
/** Tabs share a session; more than this is no person. */
const MAX = 100;

interface Link {
  readonly key: string;
  readonly until: number;
  /** What it has opened, and the secret of the page that has used it. */
  readonly opened?: { readonly session: string; readonly by: string };
}

export class SessionTokens {
  readonly #clock: Clock;
  #links: Link[] = [];
  #sessions: string[] = [];

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** A key for one session, within five minutes. */
  link(): string {
    const key = randomBytes(32).toString("base64url");
    this.#links = [...this.#links, { key, until: this.#clock.steady() + LINK_MS }].slice(-MAX);
    return key;
  }

  /**
   * The session for a link's key; undefined where the key was used, is too old or never was one. `by`: a secret that the page
   * made for this key. Who gives both again gets the same session.
   */
  open(given: string, by = ""): string | undefined {
    const found = this.#links.find(({ key }) => isSameSecret(key, given));
    if (!found || found.until < this.#clock.steady()) return undefined;
    if (found.opened) return isSameSecret(found.opened.by, by) ? found.opened.session : undefined;
    const session = randomBytes(32).toString("base64url");
    this.#links = this.#links.map((link) => (link === found ? { ...link, opened: { session, by } } : link));
    this.#sessions = [...this.#sessions, session].slice(-MAX);
    return session;
  }

  isSession(given: string): boolean {
    return this.#sessions.some((session) => isSameSecret(session, given));
  }
}

/** The session store. It holds only hashes of the keys, in memory, so a restart signs out all users. */
import { createHash, randomBytes, randomUUID } from "node:crypto";
import { setMaxListeners } from "node:events";
import type { Clock } from "../../base/time/clock.ts";
import { ROLE_CHANGED, type Role, type SignedInUser } from "../roles.ts";
import type { TeamIdentity } from "./users.ts";

const HOUR_MS = 3_600_000;
/** The maximum lifetime of a session, regardless of activity. */
const MAX_LIFETIME_MS = 7 * 24 * HOUR_MS;
const MAX_SESSIONS = 10_000;
const MAX_SESSIONS_PER_USER = 500;

/** What a session may do, until it ends or its role changes. */
interface Grant {
  readonly id: string;
  readonly role: Role;
  readonly end: AbortController;
}

interface Session {
  readonly identity: TeamIdentity;
  readonly began: number;
  used: number;
  grant: Grant;
  cancelTimer: () => void;
}

const hashOf = (key: string) => createHash("sha256").update(key).digest("base64url");

function grantOf(role: Role): Grant {
  const end = new AbortController();
  // Each tab and each terminal listens.
  setMaxListeners(0, end.signal);
  return { id: randomUUID(), role, end };
}

export class SessionStore implements Disposable {
  readonly #clock: Clock;
  readonly #idleMs: number;
  readonly #sessions = new Map<string, Session>();

  constructor(clock: Clock, idleHours: number) {
    this.#clock = clock;
    this.#idleMs = idleHours * HOUR_MS;
  }

  open(identity: TeamIdentity, role: Role): string {
    const key = randomBytes(32).toString("base64url");
    const now = this.#clock.steady();
    const ofUser = [...this.#sessions].filter(([, session]) => session.identity.name === identity.name);
    for (const [hash] of ofUser.slice(0, 1 - MAX_SESSIONS_PER_USER)) this.#end(hash);
    const [oldest] = this.#sessions.keys();
    if (oldest !== undefined && this.#sessions.size >= MAX_SESSIONS) this.#end(oldest);
    const session = { identity, began: now, used: now, grant: grantOf(role), cancelTimer: () => {} };
    this.#sessions.set(hashOf(key), session);
    this.#expire(hashOf(key), session);
    return key;
  }

  find(key: string): Omit<SignedInUser, "from"> | undefined {
    const session = this.#sessions.get(hashOf(key));
    // The timer may be late.
    if (!session || this.#leftMs(session) <= 0) return undefined;
    const { id, role, end } = session.grant;
    const noteActivity = () => {
      session.used = this.#clock.steady();
    };
    return { name: session.identity.name, role, sessionId: id, ended: end.signal, noteActivity };
  }

  /** Applies new roles, and ends the sessions that are left without one. */
  review(roleOf: (identity: TeamIdentity) => Role | undefined): void {
    for (const [hash, session] of this.#sessions) {
      const role = roleOf(session.identity);
      if (!role) this.#end(hash);
      else if (role !== session.grant.role) {
        session.grant.end.abort(ROLE_CHANGED);
        session.grant = grantOf(role);
      }
    }
  }

  end(key: string): void {
    this.#end(hashOf(key));
  }

  #end(hash: string): void {
    const session = this.#sessions.get(hash);
    this.#sessions.delete(hash);
    session?.cancelTimer();
    session?.grant.end.abort();
  }

  #leftMs({ used, began }: Session): number {
    return Math.min(used + this.#idleMs, began + MAX_LIFETIME_MS) - this.#clock.steady();
  }

  /** Ends the session if its time is up, and otherwise checks again when it may be. */
  #expire(hash: string, session: Session): void {
    const left = this.#leftMs(session);
    if (left <= 0) this.#end(hash);
    else session.cancelTimer = this.#clock.after(left, () => this.#expire(hash, session));
  }

  [Symbol.dispose](): void {
    for (const session of this.#sessions.values()) session.cancelTimer();
  }
}

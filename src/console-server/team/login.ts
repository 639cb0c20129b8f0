/**
 * Team sign-in through an identity provider or a local account. The session key is in a host-only, Secure, HttpOnly
 * cookie. origin-check.ts rejects cross-origin requests before the cookie is read.
 */
import { randomUUID } from "node:crypto";
import type { IncomingMessage } from "node:http";
import type { Clock } from "../../base/time/clock.ts";
import { forbidden, notFound, SkeinError } from "../../base/errors.ts";
import type { Role } from "../roles.ts";
import { type Authenticator, pageJson, openRoute } from "../routes.ts";
import { Oidc } from "./oidc.ts";
import { PasswordCheck } from "./passwords.ts";
import { SessionStore } from "./sessions.ts";
import { LoginRateLimiter } from "./login-rate-limit.ts";
import { type TeamIdentity, roleIn, type Users } from "./users.ts";

const SESSION = "__Host-skein";
/**
 * The cookie for the round trip to the identity provider. It is SameSite=Lax, because the redirect back omits Strict
 * cookies.
 */
const TICKET = "__Host-skein-signing-in";
const CALLBACK_PATH = "/signed-in";
const MAX_FAILURES = 1_000;

const cookie = (name: string, value: string, site: "Strict" | "Lax", more = "") =>
  `${name}=${value}; Path=/; Secure; HttpOnly; SameSite=${site}${more}`;
const EXPIRED = "; Max-Age=0";

export function cookieIn({ headers }: IncomingMessage, name: string): string {
  for (const pair of (headers.cookie ?? "").split(";")) {
    const at = pair.indexOf("=");
    if (pair.slice(0, at).trim() === name) return pair.slice(at + 1).trim();
  }
  return "";
}

export interface TeamAuthenticatorOptions {
  readonly users: Users;
  /** For example "https://console.example.org". */
  readonly origin: string;
  readonly idleHours: number;
  readonly clock: Clock;
  readonly fromOf: (request: IncomingMessage) => string;
  readonly log: (text: string) => void;
}

export function teamAuthenticator({
  clock,
  fromOf,
  idleHours,
  log,
  origin,
  users,
}: TeamAuthenticatorOptions): Authenticator & Disposable {
  const sessions = new SessionStore(clock, idleHours);
  const stopWatching = users.watch((file) => sessions.review((identity) => roleIn(file, identity)));
  const userOf = (request: IncomingMessage) => {
    users.reload();
    const user = sessions.find(cookieIn(request, SESSION));
    return user && { ...user, from: fromOf(request) };
  };
  const passwords = new PasswordCheck();
  const rateLimiter = new LoginRateLimiter(clock);
  const oidc = new Oidc(origin + CALLBACK_PATH, clock);
  /**
   * The last sign-in error of each browser, by ticket. It is not passed in the URL, where a third party could forge it.
   */
  const failures = new Map<string, string>();

  /** A browser navigation that fails is redirected to the page, which displays this error. */
  function noteFailure(request: IncomingMessage, ticket: string, error: unknown): void {
    const why = error instanceof SkeinError ? error.message : "sign-in failed";
    log(`sign-in from ${fromOf(request)} failed: ${why}`);
    const [oldest] = failures.keys();
    if (oldest !== undefined && failures.size >= MAX_FAILURES) failures.delete(oldest);
    if (ticket !== "") failures.set(ticket, why);
  }

  function openSession(identity: TeamIdentity, request: IncomingMessage): string {
    const role = roleIn(users.file, identity);
    log(`${identity.name} from ${fromOf(request)} ${role ? `signed in with role ${role}` : "has no role"}`);
    if (!role)
      throw forbidden(`${identity.name} has no role; an administrator must assign one in the console's users file`);
    failures.delete(cookieIn(request, TICKET));
    // The new cookie replaces the browser's previous one.
    sessions.end(cookieIn(request, SESSION));
    return cookie(SESSION, sessions.open(identity, role), "Strict");
  }

  const textIn = (body: unknown, name: string): string => {
    const value = typeof body === "object" && body !== null ? (body as Record<string, unknown>)[name] : undefined;
    return typeof value === "string" ? value : "";
  };

  const settings = () => {
    const known = users.file.oidc;
    if (!known) throw notFound("no identity provider is configured");
    return known;
  };

  return {
    routes: [
      openRoute("GET", "/session", ({ request }) => {
        const { oidc: provider, users: known } = users.file;
        const why = failures.get(cookieIn(request, TICKET));
        return pageJson({
          by: "team",
          isIn: userOf(request) !== undefined,
          hasPasswords: Object.values(known).some(({ password }) => password !== undefined),
          ...(provider && { provider: provider.name ?? new URL(provider.issuer).host }),
          ...(why && { why }),
        });
      }),
      openRoute("POST", "/session", async ({ body, request }) => {
        const from = fromOf(request);
        const name = textIn(body, "name");
        rateLimiter.check(from);
        const { users: known } = users.file;
        const user = Object.hasOwn(known, name) ? known[name] : undefined;
        const other = Object.values(known).find(({ password }) => password !== undefined)?.password ?? "";
        const hash = user?.password;
        if (!(await passwords.verify(textIn(body, "password"), hash, other)) || hash === undefined) {
          rateLimiter.failed(from, user ? name : "");
          log(`sign-in from ${from} failed: wrong name or password`);
          throw new SkeinError("unauthorized", "name or password is wrong");
        }
        rateLimiter.clear(from, name);
        return pageJson({}, { "Set-Cookie": openSession({ by: "password", name, hash }, request) });
      }),
      openRoute("POST", "/sign-out", ({ request }) => {
        sessions.end(cookieIn(request, SESSION));
        return pageJson({}, { "Set-Cookie": cookie(SESSION, "", "Strict", EXPIRED) });
      }),
      openRoute("GET", "/sign-in", async ({ request }) => {
        const { ticket, to } = await oidc.begin(settings()).catch((error) => {
          const failed = { ticket: randomUUID(), to: "/" };
          noteFailure(request, failed.ticket, error);
          return failed;
        });
        return { kind: "redirect", to, headers: { "Set-Cookie": cookie(TICKET, ticket, "Lax", "; Max-Age=600") } };
      }),
      openRoute("GET", CALLBACK_PATH, async ({ query, request }) => {
        const ticket = cookieIn(request, TICKET);
        try {
          const session = openSession(await oidc.finish(settings(), query, ticket), request);
          return {
            kind: "redirect",
            to: "/",
            headers: { "Set-Cookie": [cookie(TICKET, "", "Lax", EXPIRED), session] },
          };
        } catch (error) {
          noteFailure(request, ticket, error);
          return { kind: "redirect", to: "/" };
        }
      }),
    ],
    userOf,
    [Symbol.dispose]() {
      stopWatching();
      sessions[Symbol.dispose]();
    },
    roleError: ({ name, role }, needed: Role) => `${name} has the role ${role}, but this action requires ${needed}`,
  };
}

/**
 * How people of a team come in: by their identity provider or a local account. The session's key is in a cookie that goes to
 * this host alone, by TLS, and that no script reads; requests from other pages are refused by origin-check.ts before it is looked at.
 */
import type { IncomingMessage } from "node:http";
import type { Clock } from "../../base/time/clock.ts";
import { forbidden, notFound, SkeinError } from "../../base/errors.ts";
import type { Role } from "../roles.ts";
import { type Authenticator, json, openRoute } from "../routes.ts";
import { Oidc } from "./oidc.ts";
import { PasswordCheck } from "./passwords.ts";
import { SessionStore } from "./sessions.ts";
import { LoginRateLimiter } from "./login-rate-limit.ts";
import { type TeamIdentity, roleIn, type Users } from "./users.ts";

const SESSION = "__Host-skein";
/** Of the way to the identity provider and back: that is a visit from its page, which brings no strict cookie. */
const TICKET = "__Host-skein-signing-in";
const BACK = "/signed-in";
const MAX_FAILURES = 1_000;

const cookie = (name: string, value: string, site: "Strict" | "Lax", more = "") =>
  `${name}=${value}; Path=/; Secure; HttpOnly; SameSite=${site}${more}`;
const GONE = "; Max-Age=0";

export function cookieIn({ headers }: IncomingMessage, name: string): string {
  for (const pair of (headers.cookie ?? "").split(";")) {
    const at = pair.indexOf("=");
    if (pair.slice(0, at).trim() === name) return pair.slice(at + 1).trim();
  }
  return "";
}

export interface TeamAuthenticatorOptions {
  readonly users: Users;
  /** "https://console.example.org" */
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
}: TeamAuthenticatorOptions): Authenticator {
  const sessions = new SessionStore(clock, idleHours);
  const passwords = new PasswordCheck();
  const tries = new LoginRateLimiter(clock);
  const oidc = new Oidc(origin + BACK, clock);
  /** Why the last try of a browser failed, by its ticket: not in an address, where others could write anything. */
  const failures = new Map<string, string>();

  function letIn(identity: TeamIdentity, request: IncomingMessage): string {
    const role = roleIn(users.file, identity);
    log(`${identity.name} from ${fromOf(request)} ${role ? `is signed in: ${role}` : "has no role here"}`);
    if (!role) throw forbidden(`${identity.name} has no role here: who runs this console gives one in its users' file`);
    return cookie(SESSION, sessions.open(identity), "Strict");
  }

  const textIn = (body: unknown, name: string): string => {
    const value = typeof body === "object" && body !== null ? (body as Record<string, unknown>)[name] : undefined;
    return typeof value === "string" ? value : "";
  };

  const settings = () => {
    const known = users.file.oidc;
    if (!known) throw notFound("this console knows no identity provider");
    return known;
  };

  return {
    routes: [
      openRoute("GET", "/session", ({ request }) => {
        const identity = sessions.find(cookieIn(request, SESSION), false);
        const { oidc: provider, users: known } = users.file;
        const why = failures.get(cookieIn(request, TICKET));
        return json({
          by: "team",
          isIn: identity !== undefined && roleIn(users.file, identity) !== undefined,
          hasPasswords: Object.values(known).some(({ password }) => password !== undefined),
          ...(provider && { provider: provider.name ?? new URL(provider.issuer).host }),
          ...(why && { why }),
        });
      }),
      openRoute("POST", "/session", async ({ body, request }) => {
        const from = fromOf(request);
        const name = textIn(body, "name");
        tries.check(from);
        const { users: known } = users.file;
        const user = Object.hasOwn(known, name) ? known[name] : undefined;
        const other = Object.values(known).find(({ password }) => password !== undefined)?.password ?? "";
        if (!(await passwords.fits(textIn(body, "password"), user?.password, other))) {
          tries.failed(from);
          log(`somebody from ${from} tried a wrong name or password`);
          throw new SkeinError("unauthorized", "name or password is wrong");
        }
        tries.clear(from);
        return json({}, { "Set-Cookie": letIn({ by: "password", name }, request) });
      }),
      openRoute("POST", "/sign-out", ({ request }) => {
        sessions.end(cookieIn(request, SESSION));
        return json({}, { "Set-Cookie": cookie(SESSION, "", "Strict", GONE) });
      }),
      openRoute("GET", "/sign-in", async () => {
        const { ticket, to } = await oidc.begin(settings());
        return { kind: "redirect", to, headers: { "Set-Cookie": cookie(TICKET, ticket, "Lax", "; Max-Age=600") } };
      }),
      openRoute("GET", BACK, async ({ query, request }) => {
        const ticket = cookieIn(request, TICKET);
        try {
          const session = letIn(await oidc.finish(settings(), query, ticket), request);
          return { kind: "redirect", to: "/", headers: { "Set-Cookie": [cookie(TICKET, "", "Lax", GONE), session] } };
        } catch (error) {
          // People are on a page, not in a program: the page says it.
          const why = error instanceof SkeinError ? error.message : "signing in failed";
          log(`signing in from ${fromOf(request)} failed: ${why}`);
          const [oldest] = failures.keys();
          if (oldest !== undefined && failures.size >= MAX_FAILURES) failures.delete(oldest);
          if (ticket !== "") failures.set(ticket, why);
          return { kind: "redirect", to: "/" };
        }
      }),
    ],
    personOf: (request, said) => {
      const identity = sessions.find(cookieIn(request, SESSION), said === undefined);
      const role = identity && roleIn(users.file, identity);
      return role && { name: identity.name, from: fromOf(request), role };
    },
    remedy: ({ name, role }, needed: Role) => `${name} may ${role}, and this takes the role ${needed}`,
  };
}

/**
 * What a browser may ask for. Each route says which role it takes, or it does not compile; there is no way past this list to
 * the engine.
 */
import type { IncomingMessage } from "node:http";
import { forbidden, invalid, notFound, SkeinError } from "../base/errors.ts";
import { hasRole, type ConsoleUser, type Role } from "./roles.ts";

interface Asked {
  readonly params: Readonly<Record<string, string>>;
  readonly query: URLSearchParams;
  /** The body, parsed; undefined where there is none. */
  readonly body: unknown;
  readonly signal: AbortSignal;
}

/** Before anybody is known: for the page's own files and for signing in. */
export interface AnonymousRequest extends Asked {
  readonly request: IncomingMessage;
}

export interface PageRequest extends Asked {
  readonly person: ConsoleUser;
  /** Throws where the person may not: for what depends on more than the route. */
  readonly require: (needed: Role) => void;
}

type Headers = Readonly<Record<string, string | readonly string[]>>;

export type PageResponse =
  | { readonly kind: "json"; readonly value: unknown; readonly headers?: Headers }
  | { readonly kind: "file"; readonly type: string; readonly data: Buffer; readonly headers?: Headers }
  | { readonly kind: "redirect"; readonly to: string; readonly headers?: Headers };

type Method = "GET" | "POST";
type Handler<R> = (asked: R) => Promise<PageResponse> | PageResponse;

/** `anyone`: nothing of the engine is in the answer. */
export type ConsoleRoute = { readonly method: Method; readonly pattern: string } & (
  | { readonly role: "anyone"; readonly handle: Handler<AnonymousRequest> }
  | { readonly role: Role; readonly handle: Handler<PageRequest> }
);

export const route = (role: Role, method: Method, pattern: string, handle: Handler<PageRequest>): ConsoleRoute => ({
  ...{ role, method, pattern, handle },
});

export const openRoute = (method: Method, pattern: string, handle: Handler<AnonymousRequest>): ConsoleRoute => ({
  ...{ role: "anyone", method, pattern, handle },
});

export const json = (value: unknown, headers?: Headers): PageResponse => ({
  kind: "json",
  value,
  ...(headers && { headers }),
});

/** How people become known: a link for one person, sign-in for a team. */
export interface Authenticator {
  /** How one comes in, and out. */
  readonly routes: readonly ConsoleRoute[];
  /** Who sends this; `said` is what a tab's first message gave. Undefined: nobody that is known, or any more. */
  readonly personOf: (request: IncomingMessage, said?: string) => ConsoleUser | undefined;
  /** What to do about a role that is lacking. */
  readonly remedy: (person: ConsoleUser, needed: Role) => string;
}

export function checkRole(gate: Pick<Authenticator, "remedy">, person: ConsoleUser, needed: Role): void {
  if (!hasRole(person, needed)) throw forbidden(gate.remedy(person, needed));
}

export const noSession = () =>
  new SkeinError("unauthorized", "this page's session has ended: open the console's link anew, or sign in");

interface Found {
  readonly route: ConsoleRoute;
  readonly params: Readonly<Record<string, string>>;
}

export function findRoute(routes: readonly ConsoleRoute[], method: string, path: string): Found {
  const parts = path.split("/");
  for (const entry of routes) {
    const pattern = entry.pattern.split("/");
    if (entry.method !== method || pattern.length !== parts.length) continue;
    const params: Record<string, string> = {};
    const fits = pattern.every((part, at) => {
      const given = parts[at] ?? "";
      if (!part.startsWith(":")) return part === given;
      params[part.slice(1)] = decode(given);
      return given !== "";
    });
    if (fits) return { route: entry, params };
  }
  throw notFound("the console has no such page");
}

function decode(part: string): string {
  try {
    return decodeURIComponent(part);
  } catch {
    throw invalid(`invalid URL escape in ${JSON.stringify(part)}`);
  }
}

/**
 * Route definitions and matching. The types force every route to declare its required role, and the browser can reach
 * the engine only through these routes.
 */
import type { IncomingMessage } from "node:http";
import { forbidden, invalid, notFound, SkeinError } from "../base/errors.ts";
import { hasRole, type ConsoleUser, type Role, type SignedInUser } from "./roles.ts";

interface BaseRequest {
  readonly params: Readonly<Record<string, string>>;
  readonly query: URLSearchParams;
  /** The parsed body; undefined if there is none. */
  readonly body: unknown;
  readonly signal: AbortSignal;
}

/** An unauthenticated request, for static files and sign-in. */
export interface AnonymousRequest extends BaseRequest {
  readonly request: IncomingMessage;
}

export interface PageRequest extends BaseRequest {
  readonly user: ConsoleUser;
  /** Throws if the user lacks the role. For checks that depend on the request's content. */
  readonly require: (needed: Role) => void;
}

type Headers = Readonly<Record<string, string | readonly string[]>>;

export type PageResponse =
  | { readonly kind: "json"; readonly value: unknown; readonly headers?: Headers }
  | { readonly kind: "file"; readonly type: string; readonly data: Buffer; readonly headers?: Headers }
  | { readonly kind: "redirect"; readonly to: string; readonly headers?: Headers };

type Method = "GET" | "POST";
type Handler<R> = (asked: R) => Promise<PageResponse> | PageResponse;

/** A route with the role `anyone` needs no session and must not return engine data. */
export type ConsoleRoute = { readonly method: Method; readonly pattern: string; readonly maxBodyBytes?: number } & (
  | { readonly role: "anyone"; readonly handle: Handler<AnonymousRequest> }
  | { readonly role: Role; readonly handle: Handler<PageRequest> }
);

export const consoleRoute = (
  role: Role,
  method: Method,
  pattern: string,
  handle: Handler<PageRequest>,
): ConsoleRoute => ({
  role,
  method,
  pattern,
  handle,
});

export const openRoute = (method: Method, pattern: string, handle: Handler<AnonymousRequest>): ConsoleRoute => ({
  role: "anyone",
  method,
  pattern,
  handle,
});

export const pageJson = (value: unknown, headers?: Headers): PageResponse => ({
  kind: "json",
  value,
  ...(headers && { headers }),
});

/** An authentication method: a one-time link for a single user, or sign-in for a team. */
export interface Authenticator {
  /** The routes for signing in and out. */
  readonly routes: readonly ConsoleRoute[];
  /**
   * Identifies the sender. `token` comes from a WebSocket's first message. Returns undefined without a valid session.
   */
  readonly userOf: (request: IncomingMessage, token?: string) => SignedInUser | undefined;
  /** Returns the error message for a user who lacks a role. */
  readonly roleError: (person: ConsoleUser, needed: Role) => string;
}

export function checkRole(authenticator: Pick<Authenticator, "roleError">, person: ConsoleUser, needed: Role): void {
  if (!hasRole(person, needed)) throw forbidden(authenticator.roleError(person, needed));
}

export const noSession = () =>
  new SkeinError("unauthorized", "the session has ended; open a new console link or sign in again");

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

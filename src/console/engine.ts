/**
 * The console's API routes. Each request that the page can make has its own route; there is no generic proxy to the
 * engine.
 */
import { changeRoutes } from "./change.ts";
import { call, type EngineAddress } from "./client.ts";
import { hostRoutes } from "./hosts.ts";
import { aboutFor, hasRole } from "./roles.ts";
import { type ConsoleRoute, json, route } from "./routes.ts";
import { stackRoutes } from "./stacks.ts";

interface EngineOptions {
  readonly target: EngineAddress;
  readonly nodeAddress?: string | undefined;
}

export function engineRoutes({ target, nodeAddress = "" }: EngineOptions): ConsoleRoute[] {
  return [
    route("look", "GET", "/api/about", ({ user }) => json(aboutFor(user, nodeAddress))),
    route("look", "GET", "/api/services/:id", async ({ params, user, signal }) => {
      const service = await call(target, { path: `/services/${encodeURIComponent(params.id ?? "")}`, signal });
      return json(hasRole(user, "own") ? service : withoutValues(service));
    }),
    route("look", "GET", "/api/services/:id/backends", async ({ params, signal }) =>
      json(await call(target, { path: `/skein/v1/services/${encodeURIComponent(params.id ?? "")}`, signal })),
    ),
    route("look", "GET", "/api/events", async ({ query, signal }) => {
      const wanted = new URLSearchParams({ about: query.get("about") ?? "", before: query.get("before") ?? "0" });
      return json(await call(target, { path: `/skein/v1/events?${wanted}`, signal }));
    }),
    ...hostRoutes(target),
    ...changeRoutes(target),
    ...stackRoutes(target),
  ];
}

/** Returns a copy with the values of environment variables redacted, since they may contain passwords. */
export function withoutValues(value: unknown, key = ""): unknown {
  if (Array.isArray(value)) {
    return value.map((item) =>
      key === "Env" && typeof item === "string" ? item.replace(/=.*/s, "=…") : withoutValues(item),
    );
  }
  if (typeof value !== "object" || value === null) return value;
  return Object.fromEntries(Object.entries(value).map(([name, item]) => [name, withoutValues(item, name)]));
}

/**
 * The console's API routes. Each request that the page can make has its own route; there is no generic proxy to the
 * engine.
 */
import type { Clock } from "../base/time/clock.ts";
import { changeRoutes } from "./change.ts";
import { call, type EngineAddress } from "../base/engine-client.ts";
import { creationRoutes } from "./create.ts";
import { domainRoutes } from "./domains.ts";
import { consoleStatsRoutes } from "./stats.ts";
import { hostRoutes } from "./hosts.ts";
import { joinRoutes } from "./join.ts";
import { consoleMoveRoutes } from "./moves.ts";
import { nodeResourceRoutes } from "./node-resources.ts";
import { redactService } from "../base/redaction/service.ts";
import { consoleVolumeMoveRoutes } from "./volume-moves.ts";
import { aboutFor, hasRole } from "./roles.ts";
import { type ConsoleRoute, pageJson, consoleRoute } from "./routes.ts";
import { consoleSecretRoutes } from "./secrets.ts";
import { consoleSlotRoutes } from "./slots.ts";
import { stackRemovalRoutes } from "./stack-removal.ts";
import { stackRoutes } from "./stacks/routes.ts";
import { storedEventsRoute } from "./events.ts";

/**
 * The timeout of `doctor`. The engine limits only its wait for other nodes, and its own checks on a busy host can
 * outlast the client's default timeout.
 */
const DOCTOR_TIMEOUT_MS = 120_000;

interface EngineOptions {
  readonly target: EngineAddress;
  readonly clock: Clock;
  readonly nodeAddress?: string | undefined;
}

export function engineRoutes({ target, clock, nodeAddress = "" }: EngineOptions): ConsoleRoute[] {
  // `doctor` queries every node, so concurrent requests share one run.
  let running: Promise<unknown> | undefined;
  const doctor = () => {
    running ??= call(target, { path: "/skein/v1/doctor", timeoutMs: DOCTOR_TIMEOUT_MS }).finally(() => {
      running = undefined;
    });
    return running;
  };
  return [
    consoleRoute("viewer", "GET", "/api/about", ({ user }) => pageJson(aboutFor(user, nodeAddress))),
    consoleRoute("viewer", "GET", "/api/services/:id", async ({ params, user, signal }) => {
      const service = await call(target, { path: `/services/${encodeURIComponent(params.id ?? "")}`, signal });
      return pageJson(hasRole(user, "admin") ? service : redactService(service));
    }),
    consoleRoute("viewer", "GET", "/api/services/:id/backends", async ({ params, signal }) =>
      pageJson(await call(target, { path: `/skein/v1/services/${encodeURIComponent(params.id ?? "")}`, signal })),
    ),
    storedEventsRoute(target),
    consoleRoute("viewer", "GET", "/api/doctor", async () => pageJson(await doctor())),
    consoleRoute("viewer", "GET", "/api/policy/check", async ({ query, signal }) => {
      const wanted = new URLSearchParams(
        ["from", "to", "port"].map((name): [string, string] => [name, query.get(name) ?? ""]),
      );
      return pageJson(await call(target, { path: `/skein/v1/policy/check?${wanted}`, signal }));
    }),
    consoleRoute("viewer", "GET", "/api/flows", async ({ query, signal }) => {
      const wanted = new URLSearchParams({ service: query.get("service") ?? "" });
      return pageJson(await call(target, { path: `/skein/v1/flows?${wanted}`, signal }));
    }),
    ...hostRoutes(target),
    ...nodeResourceRoutes(target),
    ...changeRoutes(target),
    ...creationRoutes(target),
    ...consoleSecretRoutes(target),
    ...joinRoutes(target),
    ...consoleMoveRoutes(target),
    ...consoleVolumeMoveRoutes(target),
    ...consoleSlotRoutes(target),
    ...domainRoutes(target),
    ...consoleStatsRoutes(target),
    ...stackRemovalRoutes(target, clock),
    ...stackRoutes(target),
  ];
}

/** The route for the charts of services. */
import { call, type EngineAddress } from "../base/engine-client.ts";
import { type ConsoleRoute, consoleRoute, pageJson } from "./routes.ts";

export const consoleStatsRoutes = (target: EngineAddress): ConsoleRoute[] => [
  consoleRoute("viewer", "GET", "/api/stats", async ({ query, signal }) =>
    pageJson(await call(target, { path: `/skein/v1/stats?${query}`, signal })),
  ),
];

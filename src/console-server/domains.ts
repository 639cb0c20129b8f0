/** The route that lists the services' domains. */
import { call, type EngineAddress } from "../base/engine-client.ts";
import { valueAt } from "../base/collections/object.ts";
import { type ConsoleRoute, consoleRoute, pageJson } from "./routes.ts";

export const domainRoutes = (target: EngineAddress): ConsoleRoute[] => [
  consoleRoute("viewer", "GET", "/api/domains", async ({ signal }) => {
    const status = await call(target, { path: "/skein/v1/https", signal });
    return pageJson(valueAt(status, ["domains"]));
  }),
];

/** /skein/v1: views of engine internals that Docker's API lacks, for `skein show` and `skein trace`. */
import { anything } from "../base/go-json.ts";
import type { Engine } from "../engine/types.ts";
import { json } from "./http/reply.ts";
import { type ApiRoute, route } from "./http/router.ts";

export function showRoutes({ views }: Engine): ApiRoute[] {
  return [
    route("GET", "/skein/v1/status", async () => json(await views.status())),
    route("GET", "/skein/v1/networks", async () => json(await views.networks())),
    route("GET", "/skein/v1/networks/:name", async ({ params }) => json(await views.network(params.name))),
    route("GET", "/skein/v1/gossip", () => json(views.gossip())),
    route("GET", "/skein/v1/services", () => json(views.services())),
    route("GET", "/skein/v1/services/:name", ({ params }) => json(views.service(params.name))),
    route("GET", "/skein/v1/ports", () => json(views.ports())),
    route("GET", "/skein/v1/ports/:port*", ({ params }) => json(views.ports(params.port))),
    route("GET", "/skein/v1/trace", async ({ query, signal }) =>
      json(await (await views.tracer()).trace(query.string("from"), query.string("to"), signal)),
    ),
    route("POST", "/skein/v1/trace/:step", async (request) =>
      json(await (await views.tracer()).serve(request.params.step, await request.json(anything), request.signal)),
    ),
  ];
}

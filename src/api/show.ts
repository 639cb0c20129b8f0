/** /skein/v1: views of engine internals that Docker's API lacks, for `skein show` and `skein trace`. */
import { anything } from "../base/go-json.ts";
import type { Diagnostics } from "../diagnostics/diagnostics.ts";
import { json } from "./http/reply.ts";
import { type ApiRoute, remoteRoute } from "./http/router.ts";

export function showRoutes({ views, tracer, hostProblems }: Diagnostics): ApiRoute[] {
  return [
    // This host's state and problems, as in `skein show`.
    remoteRoute("GET", "/skein/v1/status", async () => json(await views.status())),
    // The problems of this host alone, which the leader collects for alerts.
    remoteRoute("GET", "/skein/v1/problems", async () => json({ problems: await hostProblems() })),
    // The networks on this host.
    remoteRoute("GET", "/skein/v1/networks", async () => json(await views.networks())),
    // One network, with its endpoints and kernel state.
    remoteRoute("GET", "/skein/v1/networks/:name", async ({ params }) => json(await views.network(params.name))),
    // The gossip members and tables.
    remoteRoute("GET", "/skein/v1/gossip", () => json(views.gossip())),
    // The services in this node's load balancers.
    remoteRoute("GET", "/skein/v1/services", () => json(views.services())),
    // One service, with its backends.
    remoteRoute("GET", "/skein/v1/services/:name", ({ params }) => json(views.service(params.name))),
    // This host's published ports.
    remoteRoute("GET", "/skein/v1/ports", () => json(views.ports())),
    // One published port, such as 8080 or 53/udp.
    remoteRoute("GET", "/skein/v1/ports/:port*", ({ params }) => json(views.ports(params.port))),
    // Traces a connection, as `skein trace` does.
    remoteRoute("GET", "/skein/v1/trace", async ({ query, signal }) =>
      json(await (await tracer()).trace(query.string("from"), query.string("to"), signal)),
    ),
    // Performs one step of a manager's trace.
    remoteRoute("POST", "/skein/v1/trace/:step", async (request) =>
      json(await (await tracer()).serve(request.params.step, await request.json(anything), request.signal)),
    ),
  ];
}

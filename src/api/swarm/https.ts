/** `/skein/v1/https`: enables and disables HTTPS, and lists the domains. */
import { Mutex } from "../../base/async.ts";
import { list, optional, str, struct } from "../../base/go-json.ts";
import { probePort } from "../../base/net/tcp-probe.ts";
import { systemClock } from "../../base/time/clock.ts";
import type { HttpsManager } from "../../swarm/https/context.ts";
import { disableHttps, enableHttps, planHttps } from "../../swarm/https/enable.ts";
import { firstPages } from "../../swarm/https/first-pages.ts";
import { readDirectory } from "../../swarm/https/outside.ts";
import { httpsStatus, probedStatus } from "../../swarm/https/status.ts";
import type { FirstPage, HttpsEnabled, HttpsPlan, HttpsStatus } from "../../swarm/https/types.ts";
import { moveNodesOf } from "../../swarm/volumes/move-nodes.ts";
import { empty, json } from "../http/reply.ts";
import type { ApiRoute } from "../http/router.ts";
import { controlOf, type SwarmApi, swarmRoute } from "./lookup.ts";

const optionsBody = struct({
  email: optional(str),
  directory: optional(str),
  directoryCa: optional(str),
  image: optional(str),
  constraints: optional(list(str)),
  trustedProxies: optional(list(str)),
});

export function managerOf(api: SwarmApi, signal: AbortSignal): HttpsManager {
  const control = controlOf(api);
  return {
    control,
    caller: (api.moveNodes ?? moveNodesOf)(control).caller,
    clock: api.clock ?? systemClock,
    signal,
    readDirectory,
    accepts: async (address, port) => (await probePort(address, port)) === "accepted",
    pinImage: (spec, service) => api.pinImage({ control, spec, service, isWhole: true }),
  };
}

export function httpsRoutes(api: SwarmApi): ApiRoute[] {
  const changes = new Mutex();
  return [
    // Lists the domains with the state of their certificates. With `probe`, it also asks the nodes what the proxies
    // serve, and whether the services listen for them.
    swarmRoute("GET", "/skein/v1/https", async ({ query, signal }) => {
      const { control, caller, clock } = managerOf(api, signal);
      const status: HttpsStatus = query.bool("probe")
        ? await probedStatus(control, caller, clock.now(), signal)
        : httpsStatus(control, clock.now());
      return json(status);
    }),

    // Requests the first page of each domain of the `stack` from a proxy, and returns the statuses.
    swarmRoute("GET", "/skein/v1/https/pages", async ({ query, signal }) => {
      const { control, caller } = managerOf(api, signal);
      const pages: FirstPage[] = await firstPages(control, caller, query.string("stack"), signal);
      return json({ pages });
    }),

    // Checks whether HTTPS can be enabled with these options, and returns the CA's terms of service.
    swarmRoute("POST", "/skein/v1/https/plan", async (request) => {
      const options = await request.json(optionsBody);
      return json((await planHttps(managerOf(api, request.signal), options)) satisfies HttpsPlan);
    }),

    // Accepts the CA's terms, and creates or updates the proxy. Omitted options keep their values. `digest` selects
    // the image of the tag.
    swarmRoute("POST", "/skein/v1/https/enable", async (request) => {
      const options = await request.json(optionsBody);
      const digest = request.query.string("digest");
      const enabled: HttpsEnabled = await changes.run(() =>
        enableHttps(managerOf(api, request.signal), options, digest),
      );
      return json(enabled);
    }),

    // Removes the proxy, and keeps the certificates.
    swarmRoute("POST", "/skein/v1/https/disable", async () => {
      await changes.run(() => disableHttps(controlOf(api)));
      return empty(204);
    }),
  ];
}

/** The routes of `docker network` (/networks). */
import { bool, str, struct } from "../base/go-json.ts";
import { endpointSettings, networkCreate } from "../engine/request-schemas.ts";
import type { Engine } from "../engine/types.ts";
import { empty, json } from "./http/reply.ts";
import type { ApiRequest } from "./http/request.ts";
import { type ApiRoute, route } from "./http/router.ts";

const connectBody = struct({ Container: str, EndpointConfig: endpointSettings });
const disconnectBody = struct({ Container: str, Force: bool });

export function networkRoutes(engine: Engine): ApiRoute[] {
  const { networks, containers } = engine;
  const list = async ({ query }: ApiRequest) => json(await networks.list(query.filters()));
  return [
    route("GET", "/networks", list),
    route("GET", "/networks/", list),
    route("POST", "/networks/create", async (request) =>
      json(await networks.create(await request.json(networkCreate)), 201),
    ),
    route("POST", "/networks/prune", async ({ query }) => json(await networks.prune(query.filters()))),
    route("GET", "/networks/:name*", async (request) => {
      const scope = request.query.string("scope");
      const options = {
        verbose: request.query.bool("verbose"),
        status: request.atLeast("1.52"),
        ...(scope && { scope }),
      };
      return json(await networks.inspect(request.params.name, options));
    }),
    route("POST", "/networks/:name*/connect", async (request) => {
      const body = await request.json(connectBody);
      await containers.connect(body.Container, request.params.name, body.EndpointConfig);
      return empty(200);
    }),
    route("POST", "/networks/:name*/disconnect", async (request) => {
      const body = await request.json(disconnectBody);
      await containers.disconnect(body.Container, request.params.name, body.Force);
      return empty(200);
    }),
    route("DELETE", "/networks/:name*", async ({ params }) => {
      await networks.remove(params.name);
      return empty();
    }),
  ];
}

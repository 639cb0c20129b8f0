/** `GET /skein/v1/policy/check?from=&to=&port=`: the verdict of network policy for a connection. */
import { invalid } from "../../base/errors.ts";
import { checkPolicy } from "../../swarm/policy/check.ts";
import { json } from "../http/reply.ts";
import type { ApiRoute } from "../http/router.ts";
import { controlOf, type SwarmApi, swarmRoute } from "./lookup.ts";

export function policyRoutes(api: SwarmApi): ApiRoute[] {
  // The verdict of network policy for a connection.
  const check = swarmRoute("GET", "/skein/v1/policy/check", ({ query }) => {
    const asked = { from: query.string("from"), to: query.string("to"), port: query.string("port") };
    for (const [name, value] of Object.entries(asked)) if (value === "") throw invalid(`missing parameter ${name}`);
    return json(checkPolicy(controlOf(api), asked));
  });
  return [{ ...check, remote: "always" }];
}

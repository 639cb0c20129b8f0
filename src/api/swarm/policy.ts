/** `GET /skein/v1/policy/check?from=&to=&port=`: the verdict of network policy for a connection. */
import { invalid } from "../../base/errors.ts";
import { json } from "../http/reply.ts";
import type { ApiRoute } from "../http/router.ts";
import { controlOf, type SwarmApi, swarmRoute } from "./lookup.ts";

export function policyRoutes(api: SwarmApi): ApiRoute[] {
  // The verdict of network policy for a connection.
  const check = swarmRoute("GET", "/skein/v1/policy/check", async ({ query, signal }) => {
    const asked = { from: query.string("from"), to: query.string("to"), port: query.string("port") };
    for (const [name, value] of Object.entries(asked)) if (value === "") throw invalid(`missing parameter ${name}`);
    const control = controlOf(api);
    return json(await (await api.tracer()).check(control, asked, signal));
  });
  return [{ ...check, remote: "always" }];
}

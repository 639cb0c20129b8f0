/** The routes of `docker volume` (/volumes). */
import { projectOfVolume } from "../base/compose-names.ts";
import { forbidden } from "../base/errors.ts";
import { dict, str } from "../base/go-json.ts";
import { volumeCreate } from "../engine/request-schemas.ts";
import type { Engine } from "../engine/types.ts";
import { empty, json } from "./http/reply.ts";
import { type ApiRoute, route, remoteRoute } from "./http/router.ts";

export function volumeRoutes(engine: Engine): ApiRoute[] {
  const { volumes } = engine;
  return [
    remoteRoute("GET", "/volumes", async ({ query }) => json(await volumes.list(query.filters()))),
    route("POST", "/volumes/create", async (request) =>
      json(await volumes.create(await request.json(volumeCreate, { required: true })), 201),
    ),
    route("POST", "/volumes/prune", async (request) => {
      const filters = request.query.filters();
      // Before 1.42 named volumes were pruned as well.
      const all = !request.atLeast("1.42") && !filters.has("all");
      return json(await volumes.prune(all ? new Map([...filters, ["all", ["true"]]]) : filters));
    }),
    route("GET", "/volumes/:name", async ({ params }) => json(await volumes.inspect(params.name))),
    route("DELETE", "/volumes/:name", async ({ params, query }) => {
      await volumes.remove(params.name, query.bool("force"));
      return empty();
    }),
    // Deletes a volume for `skein compose down`, unless it is in use or another project has created it.
    remoteRoute("DELETE", "/skein/v1/projects/:project/volumes/:name", async ({ params }) => {
      const owner = projectOfVolume(dict(str)((await volumes.inspect(params.name)).Labels, "Labels")) ?? params.project;
      if (owner !== params.project) throw forbidden(`the volume ${params.name} belongs to the project ${owner}`);
      await volumes.remove(params.name, false);
      return json({});
    }),
  ];
}

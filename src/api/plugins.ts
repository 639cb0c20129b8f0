/** The routes of `docker plugin` (/plugins). */
import { list, str } from "../base/go-json.ts";
import { pluginPrivileges } from "../engine/plugins/config.ts";
import type { Engine, PluginDownload, PluginSource } from "../engine/types.ts";
import { empty, json, jsonStream, type Reply } from "./http/reply.ts";
import type { ApiRequest } from "./http/request.ts";
import { type ApiRoute, route } from "./http/router.ts";
import { registryAuthFromHeader } from "./images.ts";

const sourceOf = ({ query, headers, signal }: ApiRequest): PluginSource => ({
  remote: query.string("remote"),
  auth: registryAuthFromHeader(headers["x-registry-auth"]),
  signal,
});

/** Streams a download's progress. The CLI then configures and enables the plugin under the name in the header. */
const download = ({ name, progress }: PluginDownload): Reply =>
  jsonStream(progress, { patient: true, headers: { "Docker-Plugin-Name": name } });

export function pluginRoutes(engine: Engine): ApiRoute[] {
  const { plugins } = engine;
  return [
    route("GET", "/plugins", ({ query }) => json(plugins.list(query.filters()))),
    route("GET", "/plugins/privileges", async (request) => json(await plugins.privileges(sourceOf(request)))),
    route("POST", "/plugins/pull", async (request) =>
      download(plugins.install(request.query.string("name"), sourceOf(request), await request.json(pluginPrivileges))),
    ),
    route("POST", "/plugins/create", async ({ query, body }) => {
      await plugins.create(query.string("name"), body);
      return empty();
    }),
    route("GET", "/plugins/:name*/json", ({ params }) => json(plugins.inspect(params.name))),
    route("POST", "/plugins/:name*/enable", async ({ params, query }) => {
      await plugins.enable(params.name, query.int("timeout") ?? 0);
      return empty(200);
    }),
    route("POST", "/plugins/:name*/disable", async ({ params, query }) => {
      await plugins.disable(params.name, query.bool("force"));
      return empty(200);
    }),
    route("POST", "/plugins/:name*/upgrade", async (request) =>
      download(plugins.upgrade(request.params.name, sourceOf(request), await request.json(pluginPrivileges))),
    ),
    route("POST", "/plugins/:name*/push", (request) =>
      jsonStream(plugins.push(request.params.name, sourceOf(request)), { patient: true }),
    ),
    route("POST", "/plugins/:name*/set", async (request) => {
      await plugins.set(request.params.name, await request.json(list(str)));
      return empty();
    }),
    route("DELETE", "/plugins/:name*", async ({ params, query }) => {
      await plugins.remove(params.name, query.bool("force"));
      return empty(200);
    }),
  ];
}

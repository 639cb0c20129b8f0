/** Routes that create services, and that create, inspect and remove overlay networks. */
import { isObject } from "../base/collections/object.ts";
import { invalid } from "../base/errors.ts";
import { bool, dict, list, str, struct } from "../base/go-json.ts";
import { recordAudit } from "./audit.ts";
import { call, type EngineAddress } from "../base/engine-client.ts";
import { refuseNamelessVariables } from "./edit.ts";
import { outsideUsers, refuseIfUsed } from "./object-users.ts";
import { type ConsoleRoute, pageJson, consoleRoute } from "./routes.ts";

const newService = struct({ Name: str, TaskTemplate: struct({ ContainerSpec: struct({ Image: str }) }) });
const newNetwork = struct({
  name: str,
  subnet: str,
  attachable: bool,
  internal: bool,
  encrypted: bool,
  labels: dict(str),
});
const createdShape = struct({ ID: str, Warnings: list(str), Warning: str });
const networkShape = struct({ Id: str, Name: str, Created: str, Labels: dict(str), Options: dict(str) });

export function creationRoutes(target: EngineAddress): ConsoleRoute[] {
  const create = async (path: string, body: unknown) =>
    createdShape(await call(target, { method: "POST", path, body }), "");
  const inspectNetwork = async (id = "") =>
    networkShape(await call(target, { path: `/networks/${encodeURIComponent(id)}` }), "");
  return [
    consoleRoute("admin", "POST", "/api/services/create", async ({ body, user }) => {
      const spec = isObject(body) ? body.spec : undefined;
      const { Name: name, TaskTemplate } = newService(spec, "spec");
      if (name === "") throw invalid("a service needs a name");
      refuseNamelessVariables(spec);
      const { ID: id, Warnings: warnings } = await create("/services/create?strict=1", spec);
      const change = `image ${TaskTemplate.ContainerSpec.Image}`.slice(0, 1_000);
      await recordAudit(target, user, { type: "service", action: "create", id, name, change });
      return pageJson({ id, warnings });
    }),
    consoleRoute("admin", "POST", "/api/networks/create", async ({ body, user }) => {
      const { attachable, encrypted, internal, labels, name, subnet } = newNetwork(body, "");
      if (name === "") throw invalid("a network needs a name");
      const { ID: id, Warning: warning } = await create("/networks/create", {
        Name: name,
        Driver: "overlay",
        Attachable: attachable,
        Internal: internal,
        Labels: labels,
        ...(encrypted && { Options: { encrypted: "" } }),
        ...(subnet !== "" && { IPAM: { Config: [{ Subnet: subnet }] } }),
      });
      await recordAudit(target, user, { type: "network", action: "create", id, name });
      return pageJson({ id, warnings: warning ? [warning] : [] });
    }),
    consoleRoute("viewer", "GET", "/api/networks/:id/options", async ({ params }) => {
      const { Created, Labels, Options } = await inspectNetwork(params.id);
      return pageJson({ created: Date.parse(Created) || 0, labels: Labels, options: Options });
    }),
    consoleRoute("viewer", "GET", "/api/networks/:id/users", async ({ params, signal }) => {
      const { Id: id, Name: name } = await inspectNetwork(params.id);
      return pageJson(await outsideUsers(target, [{ kind: "networks", id, name }], signal));
    }),
    consoleRoute("admin", "POST", "/api/networks/:id/remove", async ({ params, signal, user }) => {
      const { Id: id, Name: name } = await inspectNetwork(params.id);
      refuseIfUsed(await outsideUsers(target, [{ kind: "networks", id, name }], signal));
      await call(target, { method: "DELETE", path: `/networks/${id}` });
      await recordAudit(target, user, { type: "network", action: "remove", id, name });
      return pageJson({});
    }),
  ];
}

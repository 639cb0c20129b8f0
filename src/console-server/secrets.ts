/** Routes for secrets and configs. A secret's value only ever travels towards the engine. */
import { invalid } from "../base/errors.ts";
import { str, struct } from "../base/go-json.ts";
import { recordAudit } from "./audit.ts";
import { call, type EngineAddress } from "../base/engine-client.ts";
import { type ConsoleRoute, pageJson, consoleRoute } from "./routes.ts";
import type { UsedContent } from "../base/stacks/uses.ts";

const objectShape = struct({ ID: str, Spec: struct({ Name: str, Data: str }) });
/** `data` is base64-encoded, as in the Engine API. */
const newObject = struct({ name: str, data: str });

export const listContents = async (target: EngineAddress, signal: AbortSignal) =>
  (await call(target, { path: "/skein/v1/uses/contents", signal })) as readonly UsedContent[];

export function consoleSecretRoutes(target: EngineAddress): ConsoleRoute[] {
  const inspect = async (type: string, id = "") =>
    objectShape(await call(target, { path: `/${type}s/${encodeURIComponent(id)}` }), "");

  const both = (type: "secret" | "config") => [
    consoleRoute("viewer", "GET", `/api/${type}s`, async ({ signal }) =>
      pageJson((await listContents(target, signal)).filter(({ kind }) => kind === type)),
    ),
    consoleRoute("admin", "POST", `/api/${type}s/create`, async ({ body, user }) => {
      const { name, data } = newObject(body, "");
      if (name === "") throw invalid(`a ${type} needs a name`);
      if (data === "") throw invalid(`a ${type} cannot be empty`);
      const created = await call(target, {
        method: "POST",
        path: `/${type}s/create`,
        body: { Name: name, Data: data },
      });
      const id = objectShape(created, "").ID;
      await recordAudit(target, user, { type, action: "create", id, name });
      return pageJson({ id });
    }),
    consoleRoute("admin", "POST", `/api/${type}s/:id/remove`, async ({ params, user }) => {
      const { ID, Spec } = await inspect(type, params.id);
      await call(target, { method: "DELETE", path: `/${type}s/${ID}` });
      await recordAudit(target, user, { type, action: "remove", id: ID, name: Spec.Name });
      return pageJson({});
    }),
  ];
  return [
    ...both("secret"),
    ...both("config"),
    // Like environment variables, configs often contain passwords.
    consoleRoute("admin", "GET", "/api/configs/:id/data", async ({ params }) =>
      pageJson({ data: (await inspect("config", params.id)).Spec.Data }),
    ),
  ];
}

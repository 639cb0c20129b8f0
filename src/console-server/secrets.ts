/** Routes for secrets and configs. A secret's value only ever travels towards the engine. */
import { invalid } from "../base/errors.ts";
import { dict, list, str, struct } from "../base/go-json.ts";
import { recordAudit } from "./audit.ts";
import { call, type EngineAddress } from "../base/engine-client.ts";
import { type ConsoleRoute, pageJson, consoleRoute } from "./routes.ts";
import type { ListedSecret } from "./types.ts";
import { STACK_LABEL } from "../base/policy/identity.ts";

const objectShape = struct({ ID: str, CreatedAt: str, Spec: struct({ Name: str, Labels: dict(str), Data: str }) });
const references = struct({ Secrets: list(struct({ SecretID: str })), Configs: list(struct({ ConfigID: str })) });
const specShape = struct({ Name: str, TaskTemplate: struct({ ContainerSpec: references }) });
const servicesShape = list(struct({ Spec: specShape, PreviousSpec: specShape }));
/** `data` is base64-encoded, as in the Engine API. */
const newObject = struct({ name: str, data: str });

function idsIn({ TaskTemplate: { ContainerSpec } }: ReturnType<typeof specShape>): Set<string> {
  const { Configs, Secrets } = ContainerSpec;
  return new Set([...Secrets.map(({ SecretID }) => SecretID), ...Configs.map(({ ConfigID }) => ConfigID)]);
}

export function consoleSecretRoutes(target: EngineAddress): ConsoleRoute[] {
  const inspect = async (type: string, id = "") =>
    objectShape(await call(target, { path: `/${type}s/${encodeURIComponent(id)}` }), "");

  async function listOf(type: string, signal: AbortSignal): Promise<ListedSecret[]> {
    const [objects, services] = await Promise.all(
      [`/${type}s`, "/services"].map((path) => call(target, { path, signal })),
    );
    const uses = servicesShape(services, "").flatMap(({ Spec, PreviousSpec }) => {
      const current = idsIn(Spec);
      return [...new Set([...current, ...idsIn(PreviousSpec)])].map((id) => ({
        id,
        name: Spec.Name,
        isCurrent: current.has(id),
      }));
    });
    const byId = Map.groupBy(uses, ({ id }) => id);
    const usersOf = (id: string, current: boolean) =>
      (byId.get(id) ?? []).filter(({ isCurrent }) => isCurrent === current).map(({ name }) => name);
    return list(objectShape)(objects, "").map(({ ID, CreatedAt, Spec }) => ({
      id: ID,
      name: Spec.Name,
      stack: Spec.Labels[STACK_LABEL] ?? "",
      created: Date.parse(CreatedAt) || 0,
      services: usersOf(ID, true),
      rollbacks: usersOf(ID, false),
    }));
  }

  const both = (type: "secret" | "config") => [
    consoleRoute("viewer", "GET", `/api/${type}s`, async ({ signal }) => pageJson(await listOf(type, signal))),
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

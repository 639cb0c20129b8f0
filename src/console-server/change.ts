/** Routes that change services and nodes. The same request is sent twice: to `plan` for a dry run, then to `apply`. */
import { invalid } from "../base/errors.ts";
import { call, type EngineAddress } from "../base/engine-client.ts";
import { retryOnVersionConflict } from "../base/version-conflict.ts";
import { valueAt } from "../base/collections/object.ts";
import { refuseNamelessVariables, withEdits, parseEdits } from "./edit.ts";
import { recordAudit } from "./audit.ts";
import { type Kind, roleForEdits, describeChange } from "./permissions.ts";
import { type PageRequest, type ConsoleRoute, pageJson, consoleRoute } from "./routes.ts";
import { list, str, struct } from "../base/go-json.ts";
import { acceptedEffects, effectsOfPlan, isAccepted, withEffects } from "./plan-check.ts";
import type { ApplyOutcome } from "./types.ts";
import { isAdminJob, jobRunRoutes } from "./jobs.ts";

const forceUpdatePath = ["TaskTemplate", "ForceUpdate"];

interface SwarmObject {
  readonly ID: string;
  readonly Version: { readonly Index: number };
  readonly Spec: unknown;
  readonly Description?: { readonly Hostname?: string };
}

type Act = "edit" | "force" | "rollback";

interface ChangeRequest {
  readonly act: Act;
  readonly edits: ReturnType<typeof parseEdits>;
}

function parseChange({ body }: PageRequest): ChangeRequest {
  const given = typeof body === "object" && body !== null ? (body as Record<string, unknown>) : {};
  const act = given.act ?? "edit";
  if (act !== "edit" && act !== "force" && act !== "rollback") throw invalid("act: expected edit, force or rollback");
  const edits = parseEdits(given.edits);
  if ((act === "edit") !== edits.length > 0)
    throw invalid(act === "edit" ? "nothing to change" : `${act} takes no edits`);
  return { act, edits };
}

function specOf({ Spec }: SwarmObject, { act, edits }: ChangeRequest): unknown {
  if (act === "rollback") return Spec;
  if (act === "edit") return withEdits(Spec, edits);
  const count = valueAt(Spec, forceUpdatePath);
  return withEdits(Spec, [{ path: forceUpdatePath, from: count, to: Number(count ?? 0) + 1 }]);
}

const nameOf = ({ Description, ID, Spec }: SwarmObject): string =>
  String(valueAt(Spec, ["Name"]) || Description?.Hostname || ID);

const typeOf = { services: "service", nodes: "node" } as const;
const actions = { edit: "update", force: "restart", rollback: "rollback" } as const;

export function changeRoutes(target: EngineAddress): ConsoleRoute[] {
  const at = (kind: Kind, id: string | undefined) => `/${kind}/${encodeURIComponent(id ?? "")}`;

  async function send(kind: Kind, request: PageRequest, plan: boolean): Promise<unknown> {
    const change = parseChange(request);
    request.require(roleForEdits(kind, change.edits));
    const accepted = acceptedEffects(request.body);
    const { signal } = request;
    return await retryOnVersionConflict(async () => {
      const found = (await call(target, { path: at(kind, request.params.id), signal })) as SwarmObject;
      if (isAdminJob(found.Spec)) request.require("admin");
      const spec = specOf(found, change);
      const query = new URLSearchParams({ version: String(found.Version.Index) });
      if (change.act === "rollback") query.set("rollback", "previous");
      const preview = async () => {
        const isStrict = kind === "services" && roleForEdits(kind, change.edits) === "admin";
        if (isStrict) refuseNamelessVariables(spec, found.Spec);
        const path = `/skein/v1${at(kind, found.ID)}/plan?${query}${isStrict ? "&strict=1" : ""}`;
        const view = await call(target, { method: "POST", path, body: spec, signal });
        return withEffects(view, effectsOfPlan(kind, view));
      };
      if (plan) return await preview();
      if (accepted) {
        const present = await preview();
        if (!isAccepted(present, accepted)) return { preview: present } satisfies ApplyOutcome<object>;
      }
      // Do not cancel with the page's request: an update that was sent to the managers takes effect anyway.
      const result = await call(target, { method: "POST", path: `${at(kind, found.ID)}/update?${query}`, body: spec });
      const entry = { type: typeOf[kind], action: actions[change.act], id: found.ID, name: nameOf(found) };
      await recordAudit(target, request.user, { ...entry, change: describeChange(change.edits) });
      return { warnings: struct({ Warnings: list(str) })(result, "").Warnings } satisfies ApplyOutcome<object>;
    });
  }

  const both = (kind: Kind) => [
    // The role `operate` is the minimum. `send` may require a higher one, depending on the changed fields.
    consoleRoute("operate", "POST", `/api/${kind}/:id/plan`, async (request) =>
      pageJson(await send(kind, request, true)),
    ),
    consoleRoute("operate", "POST", `/api/${kind}/:id/apply`, async (request) =>
      pageJson(await send(kind, request, false)),
    ),
    consoleRoute("admin", "POST", `/api/${kind}/:id/remove`, async ({ params, user }) => {
      const found = (await call(target, { path: at(kind, params.id) })) as SwarmObject;
      const result = await call(target, { method: "DELETE", path: at(kind, found.ID) });
      await recordAudit(target, user, { type: typeOf[kind], action: "remove", id: found.ID, name: nameOf(found) });
      return pageJson(result);
    }),
  ];
  return [...both("services"), ...both("nodes"), ...jobRunRoutes(target)];
}

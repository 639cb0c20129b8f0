/** Routes that start and stop a job's run. */
import { call, type EngineAddress } from "../base/engine-client.ts";
import { recordAudit } from "./audit.ts";
import { valueAt } from "../base/collections/object.ts";
import { type ConsoleRoute, pageJson, consoleRoute } from "./routes.ts";

/** Zero replicas are a safety catch on jobs such as a restore, so only an admin may run or change such a job. */
export const isAdminJob = (spec: unknown): boolean =>
  valueAt(spec, ["Mode", "ReplicatedJob", "TotalCompletions"]) === 0;

export const jobRunRoutes = (target: EngineAddress): ConsoleRoute[] =>
  (["run", "stop"] as const).map((action) =>
    consoleRoute("operate", "POST", `/api/services/:id/${action}`, async (request) => {
      const path = `/services/${encodeURIComponent(request.params.id ?? "")}`;
      const { ID, Spec } = (await call(target, { path })) as { ID: string; Spec: { Name: string } };
      if (action === "run" && isAdminJob(Spec)) request.require("admin");
      const result = await call(target, { method: "POST", path: `/skein/v1/jobs/${ID}/${action}` });
      await recordAudit(target, request.user, { type: "service", action, id: ID, name: Spec.Name });
      return pageJson(result);
    }),
  );

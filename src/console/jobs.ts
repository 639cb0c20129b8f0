/** Routes that start and stop a job's run. */
import { call, type EngineAddress } from "../base/engine-client.ts";
import { recordAudit } from "./audit.ts";
import { valueAt } from "./edit.ts";
import { type ConsoleRoute, pageJson, consoleRoute } from "./routes.ts";

export const jobRunRoutes = (target: EngineAddress): ConsoleRoute[] =>
  (["run", "stop"] as const).map((action) =>
    consoleRoute("operate", "POST", `/api/services/:id/${action}`, async (request) => {
      const path = `/services/${encodeURIComponent(request.params.id ?? "")}`;
      const { ID, Spec } = (await call(target, { path })) as { ID: string; Spec: { Name: string } };
      // Zero replicas are a safety catch on jobs such as a restore, so only an admin may run such a job.
      if (action === "run" && valueAt(Spec, ["Mode", "ReplicatedJob", "TotalCompletions"]) === 0)
        request.require("own");
      const result = await call(target, { method: "POST", path: `/skein/v1/jobs/${ID}/${action}` });
      await recordAudit(target, request.user, { type: "service", action, id: ID, name: Spec.Name });
      return pageJson(result);
    }),
  );

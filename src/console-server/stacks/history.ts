/** Routes for a stack's releases and its rollback. */
import type { EngineAddress } from "../../base/engine-client.ts";
import { int, list, optional, str, struct } from "../../base/go-json.ts";
import { DeployLock } from "../../base/stacks/deploy-lock.ts";
import { rollbackChange } from "../../base/stacks/release-event.ts";
import { callStack, listReleases, previewRollback } from "../../base/stacks/running.ts";
import type { RollbackPlan } from "../../base/stacks/types.ts";
import { recordAudit } from "../audit.ts";
import { type ConsoleRoute, consoleRoute, pageJson } from "../routes.ts";
import type { ApplyOutcome } from "../types.ts";

const choiceFields = { release: optional(int), services: list(str), excluded: list(str) };

export function historyRoutes(target: EngineAddress): ConsoleRoute[] {
  return [
    consoleRoute("viewer", "GET", "/api/stacks/:name/releases", async ({ params: { name = "" } }) =>
      pageJson(await listReleases(target, name)),
    ),
    consoleRoute("admin", "GET", "/api/stacks/:name/rollback-targets", async ({ params: { name = "" } }) =>
      pageJson(await callStack(target, name, { method: "GET", path: "rollback/targets" })),
    ),
    // Only admins may see the plan, because it has the specs' variables.
    consoleRoute("admin", "POST", "/api/stacks/:name/rollback-plan", async ({ body, params: { name = "" } }) =>
      pageJson(await previewRollback(target, name, struct(choiceFields)(body, ""))),
    ),
    consoleRoute("admin", "POST", "/api/stacks/:name/rollback", async ({ body, params: { name = "" }, user }) => {
      const { fingerprint, ...choice } = struct({ ...choiceFields, fingerprint: str })(body, "");
      const outcome = (value: ApplyOutcome<RollbackPlan>) => pageJson(value);
      // An outdated plan must not take over from a waiting deploy.
      const preview = await previewRollback(target, name, choice);
      if (preview.fingerprint !== fingerprint) return outcome({ preview });
      await using lock = new DeployLock(target, name, user.name, "rollback");
      const holder = await lock.tryLock();
      if (holder) return outcome({ holder });
      if (!(await lock.rollBack(choice, fingerprint)))
        return outcome({ preview: await previewRollback(target, name, choice) });
      const change = rollbackChange(preview);
      await recordAudit(target, user, { type: "stack", action: "rollback", id: name, name, change });
      return outcome({});
    }),
  ];
}

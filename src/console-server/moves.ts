/** Routes for the progress of a drain, and for rebalancing. */
import { bool, list, str, struct } from "../base/go-json.ts";
import { recordAudit } from "./audit.ts";
import { call, type EngineAddress } from "../base/engine-client.ts";
import { acceptedEffects, isAccepted, withEffects } from "./plan-check.ts";
import { type ConsoleRoute, pageJson, consoleRoute } from "./routes.ts";

const planShape = struct({ moves: list(struct({ task: str, to: str, interrupts: bool })) });

export function consoleMoveRoutes(target: EngineAddress): ConsoleRoute[] {
  const path = "/skein/v1/rebalance";
  const previewRebalance = async (signal: AbortSignal) => {
    const plan = await call(target, { path: `${path}/plan`, signal });
    return withEffects(
      plan,
      planShape(plan, "").moves.map(({ task, interrupts }) => [task, interrupts]),
    );
  };
  return [
    consoleRoute("viewer", "GET", "/api/drains/:node", async ({ params: { node = "" }, signal }) =>
      pageJson(await call(target, { path: `/skein/v1/nodes/${encodeURIComponent(node)}/drain`, signal })),
    ),
    consoleRoute("viewer", "GET", "/api/drains/:node/volumes", async ({ params: { node = "" }, signal }) =>
      pageJson(await call(target, { path: `/skein/v1/nodes/${encodeURIComponent(node)}/drain/volumes`, signal })),
    ),
    consoleRoute("viewer", "GET", "/api/rebalance", async ({ signal }) =>
      pageJson(await call(target, { path, signal })),
    ),
    consoleRoute("operate", "GET", "/api/rebalance/plan", async ({ signal }) =>
      pageJson(await previewRebalance(signal)),
    ),
    consoleRoute("operate", "POST", "/api/rebalance", async ({ body, signal, user }) => {
      const accepted = acceptedEffects(body);
      if (accepted) {
        const preview = await previewRebalance(signal);
        if (!isAccepted(preview, accepted)) return pageJson({ preview });
      }
      const plan = await call(target, { method: "POST", path });
      const moves = planShape(plan, "").moves.map(({ task, to }) => `${task} to ${to}`);
      const change = moves.join(", ").slice(0, 1_000);
      await recordAudit(target, user, { type: "swarm", action: "rebalance", id: "", name: "tasks", change });
      return pageJson(plan);
    }),
  ];
}

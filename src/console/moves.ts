/** Routes for the progress of a drain, and for rebalancing. */
import { list, str, struct } from "../base/go-json.ts";
import { recordAudit } from "./audit.ts";
import { call, type EngineAddress } from "../base/engine-client.ts";
import { type ConsoleRoute, json, route } from "./routes.ts";

const planShape = struct({ moves: list(struct({ task: str, to: str })) });

export function moveRoutes(target: EngineAddress): ConsoleRoute[] {
  const path = "/skein/v1/rebalance";
  return [
    route("look", "GET", "/api/drains/:node", async ({ params: { node = "" }, signal }) =>
      json(await call(target, { path: `/skein/v1/nodes/${encodeURIComponent(node)}/drain`, signal })),
    ),
    route("look", "GET", "/api/drains/:node/volumes", async ({ params: { node = "" }, signal }) =>
      json(await call(target, { path: `/skein/v1/nodes/${encodeURIComponent(node)}/drain/volumes`, signal })),
    ),
    route("look", "GET", "/api/rebalance", async ({ signal }) => json(await call(target, { path, signal }))),
    route("operate", "GET", "/api/rebalance/plan", async ({ signal }) =>
      json(await call(target, { path: `${path}/plan`, signal })),
    ),
    route("operate", "POST", "/api/rebalance", async ({ user }) => {
      const plan = await call(target, { method: "POST", path });
      const moves = planShape(plan, "").moves.map(({ task, to }) => `${task} to ${to}`);
      const change = moves.join(", ").slice(0, 1_000);
      await recordAudit(target, user, { type: "swarm", action: "rebalance", id: "", name: "tasks", change });
      return json(plan);
    }),
  ];
}

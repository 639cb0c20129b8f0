/** Routes that preview, start, follow and cancel the move of a slot's volumes. */
import { call, type EngineAddress } from "../base/engine-client.ts";
import { bool, int, str, struct } from "../base/go-json.ts";
import { recordAudit } from "./audit.ts";
import type { ConsoleUser } from "./roles.ts";
import { type ConsoleRoute, pageJson, consoleRoute } from "./routes.ts";

const MOVES = "/skein/v1/volume-moves";
const newMove = struct({ slot: int, node: str, maxDowntime: str, verify: str, discardNested: bool });
const moveShape = struct({ service: str, slot: int, from: str, to: str });

const pathOf = (service: string, suffix: string, query: Record<string, string>) =>
  `/skein/v1/services/${encodeURIComponent(service)}/move${suffix}?${new URLSearchParams(query)}`;

export function consoleVolumeMoveRoutes(target: EngineAddress): ConsoleRoute[] {
  async function post(user: ConsoleUser, action: string, path: string) {
    // There is no timeout, because the engine first measures the volumes, which may be of any size.
    const move = await call(target, { method: "POST", path, timeoutMs: 0 });
    const { service, slot, from, to } = moveShape(move, "");
    const change = `the volumes of slot ${slot} from ${from} to ${to}`;
    await recordAudit(target, user, { type: "service", action, id: "", name: service, change });
    return pageJson(move);
  }
  return [
    consoleRoute("viewer", "GET", "/api/pins", async ({ signal }) =>
      pageJson(await call(target, { path: "/skein/v1/pins", signal })),
    ),
    consoleRoute("viewer", "GET", "/api/volume-moves", async ({ signal }) =>
      pageJson(await call(target, { path: MOVES, signal })),
    ),
    consoleRoute("viewer", "GET", "/api/volume-moves/:id", async ({ params: { id = "" }, signal }) =>
      pageJson(await call(target, { path: `${MOVES}/${encodeURIComponent(id)}`, signal })),
    ),
    consoleRoute("admin", "GET", "/api/services/:id/move/plan", async ({ params: { id = "" }, query, signal }) => {
      const names = ["slot", "node", "discardNested"];
      const path = pathOf(id, "/plan", Object.fromEntries(names.map((name) => [name, query.get(name) ?? ""])));
      return pageJson(await call(target, { path, signal, timeoutMs: 0 }));
    }),
    consoleRoute("admin", "POST", "/api/services/:id/move", ({ params: { id = "" }, body, user }) => {
      const { slot, node, maxDowntime, verify, discardNested } = newMove(body, "");
      const consent = { ...(discardNested && { discardNested: "1" }) };
      return post(user, "move", pathOf(id, "", { slot: String(slot), node, maxDowntime, verify, ...consent }));
    }),
    consoleRoute("admin", "POST", "/api/volume-moves/:id/cancel", ({ params: { id = "" }, user }) =>
      post(user, "cancel-move", `${MOVES}/${encodeURIComponent(id)}/cancel`),
    ),
  ];
}

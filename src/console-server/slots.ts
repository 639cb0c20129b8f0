/** Routes for stateful slots: their list, their pins, and the old copies of their volumes. */
import { call, type EngineAddress } from "../base/engine-client.ts";
import { str, struct } from "../base/go-json.ts";
import { recordAudit } from "./audit.ts";
import { type ConsoleRoute, pageJson, consoleRoute } from "./routes.ts";

const OLD_COPIES = "/skein/v1/old-copies";
const onNode = struct({ node: str });
const newRestore = struct({ node: str, task: str });
const ofService = struct({ service: str });

export function consoleSlotRoutes(target: EngineAddress): ConsoleRoute[] {
  const pinRoute = (action: "pin" | "unpin") =>
    consoleRoute("admin", "POST", `/api/services/:id/${action}`, async ({ params: { id = "" }, user }) => {
      const result = await call(target, {
        method: "POST",
        path: `/skein/v1/services/${encodeURIComponent(id)}/${action}`,
      });
      await recordAudit(target, user, { type: "service", action, id, name: ofService(result, "").service });
      return pageJson(result);
    });
  return [
    consoleRoute("viewer", "GET", "/api/slots", async ({ query, signal }) => {
      const selection = new URLSearchParams({
        service: query.get("service") ?? "",
        oldCopies: String(query.has("oldCopies")),
      });
      return pageJson(await call(target, { path: `/skein/v1/slots?${selection}`, signal }));
    }),
    pinRoute("pin"),
    pinRoute("unpin"),
    consoleRoute("viewer", "GET", "/api/old-copies", async ({ signal }) =>
      pageJson(await call(target, { path: OLD_COPIES, signal, timeoutMs: 0 })),
    ),
    consoleRoute(
      "admin",
      "POST",
      "/api/old-copies/:id/:volume/remove",
      async ({ params: { id = "", volume = "" }, body, user }) => {
        const path = `${OLD_COPIES}/${encodeURIComponent(id)}/${encodeURIComponent(volume)}`;
        await call(target, {
          method: "DELETE",
          path: `${path}?${new URLSearchParams(onNode(body, ""))}`,
          timeoutMs: 0,
        });
        await recordAudit(target, user, {
          type: "volume",
          action: "remove-old-copy",
          id: volume,
          name: volume,
          change: `old copy ${id}`,
        });
        return pageJson({});
      },
    ),
    consoleRoute("admin", "POST", "/api/old-copies/:id/restore", async ({ params: { id = "" }, body, user }) => {
      const path = `${OLD_COPIES}/${encodeURIComponent(id)}/restore?${new URLSearchParams(newRestore(body, ""))}`;
      const move = await call(target, { method: "POST", path, timeoutMs: 0 });
      await recordAudit(target, user, {
        type: "service",
        action: "restore-old-copy",
        id: "",
        name: ofService(move, "").service,
        change: `old copy ${id}`,
      });
      return pageJson(move);
    }),
  ];
}

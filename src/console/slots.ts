/** Routes for stateful slots: their list, their pins, and the old copies of their volumes. */
import { call, type EngineAddress } from "../base/engine-client.ts";
import { str, struct } from "../base/go-json.ts";
import { recordAudit } from "./audit.ts";
import { type ConsoleRoute, json, route } from "./routes.ts";

const OLD_COPIES = "/skein/v1/old-copies";
const onNode = struct({ node: str });
const newRestore = struct({ node: str, task: str });
const ofService = struct({ service: str });

export function slotRoutes(target: EngineAddress): ConsoleRoute[] {
  const pinRoute = (action: "pin" | "unpin") =>
    route("own", "POST", `/api/services/:id/${action}`, async ({ params: { id = "" }, user }) => {
      const result = await call(target, {
        method: "POST",
        path: `/skein/v1/services/${encodeURIComponent(id)}/${action}`,
      });
      await recordAudit(target, user, { type: "service", action, id, name: ofService(result, "").service });
      return json(result);
    });
  return [
    route("look", "GET", "/api/slots", async ({ query, signal }) => {
      const selection = new URLSearchParams({
        service: query.get("service") ?? "",
        oldCopies: String(query.has("oldCopies")),
      });
      return json(await call(target, { path: `/skein/v1/slots?${selection}`, signal }));
    }),
    pinRoute("pin"),
    pinRoute("unpin"),
    route("look", "GET", "/api/old-copies", async ({ signal }) =>
      json(await call(target, { path: OLD_COPIES, signal, timeoutMs: 0 })),
    ),
    route(
      "own",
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
        return json({});
      },
    ),
    route("own", "POST", "/api/old-copies/:id/restore", async ({ params: { id = "" }, body, user }) => {
      const path = `${OLD_COPIES}/${encodeURIComponent(id)}/restore?${new URLSearchParams(newRestore(body, ""))}`;
      const move = await call(target, { method: "POST", path, timeoutMs: 0 });
      await recordAudit(target, user, {
        type: "service",
        action: "restore-old-copy",
        id: "",
        name: ofService(move, "").service,
        change: `old copy ${id}`,
      });
      return json(move);
    }),
  ];
}

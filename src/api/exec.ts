/** The routes of `docker exec`: create, start, resize and inspect a process in a running container. */
import { bool, int, list, optional, struct } from "../base/go-json.ts";
import { execConfig } from "../engine/request-schemas.ts";
import type { Engine } from "../engine/types.ts";
import { empty, json } from "./http/reply.ts";
import { type ApiRoute, remoteRoute, remoteExecRoute } from "./http/router.ts";
import { sessionReply } from "./streams.ts";

const startBody = struct({ Detach: bool, Tty: bool, ConsoleSize: optional(list(int)) });

export function execRoutes(engine: Engine): ApiRoute[] {
  const { containers } = engine;
  return [
    remoteExecRoute("POST", "/containers/:name*/exec", async (request) =>
      json(await containers.execCreate(request.params.name, await request.json(execConfig)), 201),
    ),
    // With `hangup`, the end of the connection hangs up the terminal, as with SSH. Docker leaves its processes running.
    remoteExecRoute("POST", "/exec/:id/start", async (request) => {
      const { Detach, Tty, ConsoleSize } = await request.json(startBody);
      const session = await containers.execStart(request.params.id, {
        detach: Detach,
        tty: Tty,
        hangsUp: request.query.bool("hangup"),
        ...(ConsoleSize && { consoleSize: ConsoleSize }),
      });
      return Detach ? empty(200) : sessionReply(request, session);
    }),
    remoteExecRoute("POST", "/exec/:id/resize", async ({ params, query }) => {
      await containers.execResize(params.id, ...query.terminalSize());
      return empty(200);
    }),
    remoteRoute("GET", "/exec/:id/json", ({ params }) => json(containers.execInspect(params.id))),
  ];
}

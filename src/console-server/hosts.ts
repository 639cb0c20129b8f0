/** Routes that query individual nodes on demand: packet traces, and the state of each node's networks. */
import { invalid, notFound } from "../base/errors.ts";
import { call, type EngineAddress } from "../base/engine-client.ts";
import { isPort } from "../base/net/host-port.ts";
import { queryAcrossNodes } from "./node-queries.ts";
import { type ConsoleRoute, pageJson, consoleRoute } from "./routes.ts";
import { redactContainers } from "./redact.ts";
import { hasRole } from "./roles.ts";

interface Task {
  readonly ID: string;
}

export function hostRoutes(target: EngineAddress): ConsoleRoute[] {
  const queryNode = (node: string, path: string, signal: AbortSignal) =>
    call({ kind: "node", via: target, node }, { path, signal });

  const taskOf = async (id: string | null, signal: AbortSignal) => {
    if (!id) throw invalid("from and to must be task IDs");
    return (await call(target, { path: `/tasks/${encodeURIComponent(id)}`, signal })) as Task;
  };

  return [
    // The verdict is the one that `skein trace` prints, which covers the reply. Without a port it pings.
    consoleRoute("viewer", "GET", "/api/trace", async ({ query, signal }) => {
      const [from, to] = await Promise.all([taskOf(query.get("from"), signal), taskOf(query.get("to"), signal)]);
      if (from.ID === to.ID) throw invalid("cannot trace from a task to itself; choose two different tasks");
      const port = query.get("port");
      if (port && !isPort(Number(/^(\d+)(?:\/(?:tcp|udp))?$/.exec(port)?.[1])))
        throw invalid(`invalid port ${port}: expected a number from 1 to 65535, as in 5432 or 53/udp`);
      const ends = new URLSearchParams({ from: from.ID, to: port ? `${to.ID}:${port}` : to.ID });
      return pageJson(await call(target, { path: `/skein/v1/trace?${ends}`, signal }));
    }),
    consoleRoute("viewer", "GET", "/api/networks/state", async ({ signal }) => {
      const run = (get: (path: string) => Promise<unknown>) => get("/skein/v1/networks");
      const { nodes, left } = await queryAcrossNodes(target, { nodes: [], signal, run });
      return pageJson({
        hosts: nodes.map(({ id, name, error, value }) => ({ id, name, error, networks: value })),
        left,
      });
    }),
    consoleRoute("viewer", "GET", "/api/nodes/:id/:what", async ({ params: { id = "", what = "" }, signal, user }) => {
      const path = { status: "/skein/v1/status", networks: "/skein/v1/networks", containers: "/containers/json?all=1" }[
        what
      ];
      if (typeof path !== "string") throw notFound("unknown node resource: expected status, networks or containers");
      const response = await queryNode(id, path, signal);
      return pageJson(what === "containers" && !hasRole(user, "admin") ? redactContainers(response) : response);
    }),
  ];
}

/**
 * Routes that query individual nodes on demand: packet traces in both directions, and the state of each node's
 * networks.
 */
import { inParallel } from "../base/async.ts";
import { invalid, messageOf, notFound } from "../base/errors.ts";
import { call, type EngineAddress } from "../base/engine-client.ts";
import { type ConsoleRoute, pageJson, consoleRoute } from "./routes.ts";
import { redactContainers } from "./redact.ts";
import { hasRole } from "./roles.ts";

/** Limits on concurrent node queries and on their total, since the network map does not need a thousand nodes. */
const CONCURRENCY = 8;
const MAX_HOSTS = 50;

interface Task {
  readonly ID: string;
}

interface Node {
  readonly ID: string;
  readonly Description: { readonly Hostname: string };
}

const nodeTarget = (via: EngineAddress, node: string): EngineAddress => ({ kind: "node", via, node });

export function hostRoutes(target: EngineAddress): ConsoleRoute[] {
  const queryNode = (node: string, path: string, signal: AbortSignal) =>
    call(nodeTarget(target, node), { path, signal });

  const taskOf = async (id: string | null, signal: AbortSignal) => {
    if (!id) throw invalid("from and to must be task IDs");
    return (await call(target, { path: `/tasks/${encodeURIComponent(id)}`, signal })) as Task;
  };

  /** The manager directs the trace, so the verdict is the one that `skein trace` prints. Without a port it pings. */
  async function traceFrom(from: Task, to: Task, port: string | null, signal: AbortSignal): Promise<unknown> {
    const query = new URLSearchParams({ from: from.ID, to: port ? `${to.ID}:${port}` : to.ID });
    try {
      return { trace: await call(target, { path: `/skein/v1/trace?${query}`, signal }) };
    } catch (error) {
      return { error: messageOf(error) };
    }
  }

  return [
    consoleRoute("viewer", "GET", "/api/way", async ({ query, signal }) => {
      const [a, b] = await Promise.all([taskOf(query.get("from"), signal), taskOf(query.get("to"), signal)]);
      if (a.ID === b.ID) throw invalid("cannot trace from a task to itself; choose two different tasks");
      const [there, back] = await Promise.all([
        traceFrom(a, b, query.get("port"), signal),
        traceFrom(b, a, null, signal),
      ]);
      return pageJson({ there, back });
    }),
    consoleRoute("viewer", "GET", "/api/networks/state", async ({ signal }) => {
      const nodes = (await call(target, { path: "/nodes", signal })) as Node[];
      const queried = nodes.slice(0, MAX_HOSTS);
      const results: unknown[] = [];
      await inParallel(queried, CONCURRENCY, async ({ ID, Description }) => {
        const host = { id: ID, name: Description.Hostname };
        try {
          results.push({ ...host, networks: await queryNode(ID, "/skein/v1/networks", signal) });
        } catch (error) {
          results.push({ ...host, error: messageOf(error) });
        }
      });
      return pageJson({ hosts: results, left: nodes.length - queried.length });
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

/**
 * Routes that query individual nodes on demand: packet traces in both directions, and the state of each node's
 * networks.
 */
import { inParallel } from "../base/async.ts";
import { invalid, messageOf, notFound } from "../base/errors.ts";
import { call, type EngineAddress } from "./client.ts";
import { type ConsoleRoute, json, route } from "./routes.ts";

/** Limits on concurrent node queries and on their total, since the network map does not need a thousand nodes. */
const CONCURRENCY = 8;
const MAX_HOSTS = 50;

interface Task {
  readonly ID: string;
  readonly NodeID: string;
  readonly Status: { readonly ContainerStatus?: { readonly ContainerID?: string } };
  readonly NetworksAttachments?: readonly {
    readonly Network: { readonly ID: string };
    readonly Addresses: readonly string[];
  }[];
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

  /** Traces one direction on the source task's node. */
  async function traceFrom(from: Task, to: Task, signal: AbortSignal): Promise<unknown> {
    const container = from.Status.ContainerStatus?.ContainerID;
    const own = new Set(from.NetworksAttachments?.map(({ Network }) => Network.ID));
    const shared = to.NetworksAttachments?.find(({ Network }) => own.has(Network.ID));
    const address = shared?.Addresses[0]?.split("/")[0];
    if (!container) return { error: "the task has no container yet" };
    if (!address) return { error: "the two tasks share no network" };
    const query = new URLSearchParams({ from: container, to: address });
    try {
      return { trace: await queryNode(from.NodeID, `/skein/v1/trace?${query}`, signal) };
    } catch (error) {
      return { error: messageOf(error) };
    }
  }

  return [
    route("look", "GET", "/api/way", async ({ query, signal }) => {
      const [a, b] = await Promise.all([taskOf(query.get("from"), signal), taskOf(query.get("to"), signal)]);
      if (a.ID === b.ID) throw invalid("cannot trace from a task to itself; choose two different tasks");
      const [there, back] = await Promise.all([traceFrom(a, b, signal), traceFrom(b, a, signal)]);
      return json({ there, back });
    }),
    route("look", "GET", "/api/networks/state", async ({ signal }) => {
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
      return json({ hosts: results, left: nodes.length - queried.length });
    }),
    route("look", "GET", "/api/nodes/:id/:what", async ({ params: { id = "", what = "" }, signal }) => {
      const path = { status: "/skein/v1/status", networks: "/skein/v1/networks", containers: "/containers/json?all=1" }[
        what
      ];
      if (!path) throw notFound("unknown node resource: expected status, networks or containers");
      return json(await queryNode(id, path, signal));
    }),
  ];
}

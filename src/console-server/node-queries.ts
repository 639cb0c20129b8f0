/** Sends one query to several nodes, and reports each node that cannot respond instead of failing as a whole. */
import { inParallel, orAbort } from "../base/async.ts";
import { messageOf, SkeinError } from "../base/errors.ts";
import { bool, list, str, struct } from "../base/go-json.ts";
import { call, type EngineAddress } from "../base/engine-client.ts";
import type { AcrossNodes, NodeResult } from "./types.ts";

const CONCURRENCY = 8;
const MAX_NODES = 50;
const NODE_TIMEOUT_MS = 10_000;

const infoShape = struct({ Name: str, Swarm: struct({ NodeID: str, ControlAvailable: bool }) });
const nodesShape = list(struct({ ID: str, Description: struct({ Hostname: str }), Status: struct({ State: str }) }));

export interface NodeQuery<T> {
  /** Node IDs; empty selects all nodes. */
  readonly nodes: readonly string[];
  readonly signal: AbortSignal;
  readonly timeoutMs?: number | undefined;
  readonly run: (get: (path: string) => Promise<unknown>) => Promise<T>;
}

/** Runs a query on the selected nodes. On a worker and outside a swarm, only the connected engine is queried. */
export async function queryAcrossNodes<T>(target: EngineAddress, query: NodeQuery<T>): Promise<AcrossNodes<T>> {
  const { nodes, run, signal, timeoutMs = NODE_TIMEOUT_MS } = query;
  const { Name, Swarm } = infoShape(await call(target, { path: "/info", signal }), "");
  const all = Swarm.ControlAvailable
    ? nodesShape(await call(target, { path: "/nodes", signal }), "")
        .filter(({ ID }) => nodes.length === 0 || nodes.includes(ID))
        .map(({ ID, Description, Status }) => ({ id: ID, name: Description.Hostname || ID, state: Status.State }))
    : [{ id: Swarm.NodeID, name: Name, state: "ready" }];
  const queried = all.slice(0, MAX_NODES);
  const results: NodeResult<T>[] = [];
  await inParallel(queried, CONCURRENCY, async ({ id, name, state }, at) => {
    const node = { id, name, local: id === Swarm.NodeID };
    if (state !== "ready" && !node.local) {
      results[at] = { ...node, error: `the node is ${state}` };
      return;
    }
    const address: EngineAddress = node.local ? target : { kind: "node", via: target, node: id };
    const timeout = AbortSignal.timeout(timeoutMs);
    const either = AbortSignal.any([signal, timeout]);
    try {
      results[at] = {
        ...node,
        value: await orAbort(
          run((path) => call(address, { path, signal: either })),
          either,
        ),
      };
    } catch (error) {
      results[at] = { ...node, error: timeout.aborted ? `no response within ${timeoutMs / 1000} s` : reasonOf(error) };
    }
  });
  return { nodes: results, left: all.length - queried.length };
}

/** Describes a node's error. A node refuses a route that it does not know, or does not serve to managers. */
function reasonOf(error: unknown): string {
  const isUnknown = error instanceof SkeinError && (error.code === "forbidden" || error.code === "notFound");
  return isUnknown ? `its version of Skein does not report this (${error.message})` : messageOf(error);
}

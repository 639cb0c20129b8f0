/** A manager's requests to the Engine API of other nodes, through their reverse tunnels. */
import type { Node } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeStatus_State } from "#proto/docker/swarmkit/types_pb.js";
import { inParallel } from "../../base/async.ts";
import { call, type EngineAddress, EngineRefusal, type EngineRequest } from "../../base/engine-client.ts";
import { messageOf } from "../../base/errors.ts";
import { type Clock, timeLimit } from "../../base/time/clock.ts";
import { isSkeinNode } from "../../swarm/manager/common/tasks.ts";
import { nodeNameOf } from "../../swarm/status/names.ts";
import type { ControlApi } from "../../swarm/types.ts";
import { VERSION } from "../version.ts";

const CONCURRENCY = 128;

type Tunnels = Pick<ControlApi, "connect">;

export const tunnelTo = (control: Tunnels, node: Node): EngineAddress => ({
  kind: "tunnel",
  node: nodeNameOf(node),
  connect: (signal) => control.connect(node.id, signal),
});

const failures = {
  docker: "it runs Docker Engine",
  down: "it is down",
  older: "it runs an older version of Skein",
  late: "there was no time left to ask it",
  timeout: "it did not respond in time",
} as const;

/** Why a node returned no result. `message` is a clause such as "it is down". */
export class NodeFailure extends Error {
  readonly reason: keyof typeof failures | "failed";

  constructor(reason: NodeFailure["reason"], error?: unknown) {
    super(reason === "failed" ? messageOf(error) : failures[reason]);
    this.reason = reason;
  }
}

export interface NodeRequest<T> extends Pick<EngineRequest, "method" | "path" | "body" | "signal" | "isLongListing"> {
  readonly control: Tunnels;
  readonly clock: Clock;
  /** The timeout of the request to one node. */
  readonly timeoutMs: number;
  /** Throws if the response has another format. */
  readonly parse: (response: unknown) => T;
}

/** Sends a request to one node and parses the response. Every error is thrown as a `NodeFailure`. */
export async function queryNode<T>(node: Node, query: NodeRequest<T>): Promise<T> {
  if (!isSkeinNode(node)) throw new NodeFailure("docker");
  if (node.status?.state === NodeStatus_State.DOWN) throw new NodeFailure("down");
  using limit = timeLimit(query.clock, query.timeoutMs, query.signal);
  try {
    return query.parse(await call(tunnelTo(query.control, node), { ...query, signal: limit.signal, timeoutMs: 0 }));
  } catch (error) {
    // A 404 or 403 from another version of Skein means that it lacks the route, or does not allow it remotely.
    const isOlder =
      error instanceof EngineRefusal && error.skeinVersion !== VERSION && [403, 404].includes(error.status);
    throw new NodeFailure(limit.signal.aborted ? "timeout" : isOlder ? "older" : "failed", error);
  }
}

export type NodeOutcome<T> = { readonly node: Node } & ({ readonly value: T } | { readonly failure: NodeFailure });

/**
 * Runs `ask` for each node, and returns the outcomes in the same order. After `lastStartMs`, the nodes whose turn has
 * not come are not asked.
 */
export async function queryNodes<T>(
  nodes: readonly Node[],
  ask: (node: Node) => Promise<T>,
  limit?: { readonly clock: Clock; readonly lastStartMs: number },
): Promise<NodeOutcome<T>[]> {
  const began = limit?.clock.steady() ?? 0;
  const outcomes: NodeOutcome<T>[] = [];
  await inParallel(nodes, CONCURRENCY, async (node, index) => {
    try {
      if (limit && limit.clock.steady() - began > limit.lastStartMs) throw new NodeFailure("late");
      outcomes[index] = { node, value: await ask(node) };
    } catch (error) {
      outcomes[index] = { node, failure: error instanceof NodeFailure ? error : new NodeFailure("failed", error) };
    }
  });
  return outcomes;
}

/**
 * Provides an agent for each host of a trace. An agent performs the trace's steps, such as sending and watching probes.
 * The local agent is called directly, and a manager calls other nodes' agents through their reverse tunnels.
 */
import { NodeStatus_State } from "#proto/docker/swarmkit/types_pb.js";
import { messageOf, notFound } from "../../base/errors.ts";
import {
  type StepRequest,
  type StepResponse,
  type TraceAgent,
  type TraceStepName,
  traceSteps,
} from "../../network/trace/protocol.ts";
import { isSkeinNode } from "../../swarm/manager/common/tasks.ts";
import type { ControlApi } from "../../swarm/types.ts";
import { ownerIfAny } from "../../engine/containers/network/network-owner.ts";
import type { EngineContext } from "../../engine/context.ts";
import { NodeFailure, queryNode } from "../../engine/swarm/node-query.ts";
import { nodeNameOf } from "../../swarm/status/names.ts";
import type { Node } from "#proto/docker/swarmkit/objects_pb.js";
import { programSetupOf } from "./program-setup.ts";
import { frozenSocketInodes } from "./frozen-sockets.ts";

const QUICK_STEP_MS = 4_000;
/** The timeout of the steps that wait for packets or enter several network namespaces. */
const SLOW_STEP_MS = 9_000;

export interface TraceNode {
  /** "" outside a swarm, and for a host that is known only by its address. */
  readonly id: string;
  readonly name: string;
  /** Undefined if the host cannot take part. */
  readonly agent: TraceAgent | undefined;
  /** Why `agent` is undefined, as a clause such as "worker-2 is down". */
  readonly why: string;
}

export async function localAgent(ctx: EngineContext): Promise<TraceAgent> {
  return {
    ...(await ctx.network.prober({
      hostname: () => ctx.hostname,
      setupOf: (id) => programSetupOf(ctx, id),
      frozenSockets: (id) => frozenSocketInodes(ctx, id),
    })),
    async locate({ name }) {
      const found = ctx.registry.find(name);
      if (!found) return { container: undefined };
      const owner = ownerIfAny(ctx, found) ?? found;
      const isRunning = ["running", "paused"].includes(found.record.state.status);
      const networks = Object.keys(owner.record.networks);
      return { container: { name: found.record.name.replace(/^\//, ""), place: owner.id, isRunning, networks } };
    },
  };
}

const isStep = (name: string): name is TraceStepName => Object.hasOwn(traceSteps, name);

export function serveStep(agent: TraceAgent, step: string, request: unknown, signal: AbortSignal): Promise<unknown> {
  if (!isStep(step)) throw notFound(`unknown trace step ${step}`);
  // Each step gets the result of its own decoder, which TypeScript cannot correlate.
  return agent[step](traceSteps[step].request(request, "") as never, signal);
}

function remoteAgent(ctx: EngineContext, control: ControlApi, node: Node): TraceAgent {
  const remote =
    <S extends TraceStepName>(step: S, timeoutMs = QUICK_STEP_MS) =>
    (body: StepRequest<S>, signal: AbortSignal) => {
      const parse = (response: unknown) => traceSteps[step].response(response, "") as StepResponse<S>;
      const path = `/skein/v1/trace/${step}`;
      return queryNode(node, { control, clock: ctx.clock, method: "POST", path, body, signal, timeoutMs, parse });
    };
  return {
    locate: remote("locate"),
    plan: remote("plan", SLOW_STEP_MS),
    ports: remote("ports"),
    watch: remote("watch", SLOW_STEP_MS),
    send: remote("send", SLOW_STEP_MS),
    collect: remote("collect", SLOW_STEP_MS),
    measure: remote("measure", SLOW_STEP_MS),
  };
}

/** Describes a failed request to a node, as a clause for use in a verdict or note. */
export const whyFailed = ({ name }: TraceNode, error: unknown): string =>
  error instanceof NodeFailure && error.reason === "older"
    ? `${name} runs an older version of Skein`
    : `${name} failed to take part: ${messageOf(error)}`;

/** Looks up the nodes of one trace. A node always yields the same object, so nodes can be compared with `===`. */
export class TraceNodes {
  readonly self: TraceNode;
  readonly #ctx: EngineContext;
  readonly #control: ControlApi | undefined;
  readonly #known = new Map<string, TraceNode>();

  constructor(ctx: EngineContext, control: ControlApi | undefined, agent: TraceAgent) {
    this.#ctx = ctx;
    this.#control = control;
    this.self = { id: ctx.swarm()?.node.local().nodeId ?? "", name: ctx.hostname, agent, why: "" };
    this.#known.set(this.self.id, this.self);
  }

  byId(id: string): TraceNode {
    return this.#remember(id, () => {
      const node = this.#control?.node(id);
      const name = nodeNameOf(node) || id;
      const isUp = node?.status?.state === NodeStatus_State.READY;
      const why = !isUp ? `${name} is down` : isSkeinNode(node) ? "" : `${name} runs Docker Engine, which cannot trace`;
      return {
        id,
        name,
        why,
        agent: this.#control && node && why === "" ? remoteAgent(this.#ctx, this.#control, node) : undefined,
      };
    });
  }

  /** A host that is known only by its data path address. */
  byAddress(address: string): TraceNode {
    const node = this.#control?.nodes().find(({ status }) => status?.addr === address);
    if (node) return this.byId(node.id);
    const why = this.#control ? `no node has address ${address}` : "only a manager can observe other hosts";
    return this.#remember(address, () => ({ id: "", name: `host ${address}`, agent: undefined, why }));
  }

  /** The other nodes that can take part. */
  others(): TraceNode[] {
    const all = this.#control?.nodes().map(({ id }) => this.byId(id)) ?? [];
    return all.filter((node) => node !== this.self && node.agent).sort((a, b) => a.name.localeCompare(b.name));
  }

  #remember(key: string, make: () => TraceNode): TraceNode {
    const node = this.#known.get(key) ?? make();
    this.#known.set(key, node);
    return node;
  }
}

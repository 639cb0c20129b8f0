/** Gathers the problems of the whole swarm on the leader: its own list, and the problems that only other nodes know. */

import * as z from "zod";
import type { Node } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeStatus_State } from "#proto/docker/swarmkit/types_pb.js";
import { parseNodeResponse } from "../../base/untrusted-schema.ts";
import type { EngineContext } from "../../engine/context.ts";
import { queryNode, queryNodes } from "../../engine/swarm/node-query.ts";
import type { RouteTraffic } from "../../swarm/calls/stats-calls.ts";
import type { ControlApi } from "../../swarm/types.ts";
import { nodeFacts } from "../doctor/facts.ts";
import { distinctFindings, hostFindings, subjectOf } from "../health/findings.ts";
import { currentFindings } from "../health/health.ts";
import { gossipDeadText } from "../health/host-problems.ts";
import { monitoredProblems } from "../doctor/listeners.ts";
import { serviceStates } from "../health/swarm-findings.ts";
import type { HostProblem } from "../health/types.ts";
import { volumeRecordsOf } from "../rows/service-data.ts";
import { siteErrorFindings } from "../health/site-errors.ts";
import { swarmTraffic } from "../stats/swarm-stats.ts";
import { sightingsOf } from "./sightings.ts";
import type { AlertInputs } from "./tracker.ts";

const POLL_MS = 30_000;
const POLL_TIMEOUT_MS = 10_000;
const MAX_PROBLEMS_PER_NODE = 20;

const problemList = z.object({ problems: nodeFacts.shape.problems });
const isReady = ({ status }: Node) => status?.state === NodeStatus_State.READY;

export function alertObserver(ctx: EngineContext): (control: ControlApi) => Promise<AlertInputs> {
  const { clock } = ctx;
  let answers = new Map<string, readonly HostProblem[]>();
  let traffic: { readonly routes: readonly RouteTraffic[]; readonly at: number } | undefined;
  let polledAt = Number.NEGATIVE_INFINITY;

  async function poll(control: ControlApi): Promise<void> {
    const ownId = ctx.swarm()?.node.local().nodeId;
    const parse = (response: unknown) => parseNodeResponse(problemList, response).problems;
    const query = { control, clock, parse, path: "/skein/v1/problems", timeoutMs: POLL_TIMEOUT_MS };
    const at = clock.now();
    const [outcomes, routes] = await Promise.all([
      queryNodes(control.nodes().filter(isReady), (node) =>
        node.id === ownId ? monitoredProblems(ctx) : queryNode(node, query),
      ),
      swarmTraffic({ control, clock }),
    ]);
    traffic = { routes, at };
    answers = new Map(outcomes.flatMap((outcome) => ("value" in outcome ? [[outcome.node.id, outcome.value]] : [])));
  }

  return async (control) => {
    const ageMs = clock.steady() - polledAt;
    if (ageMs >= POLL_MS) {
      // Answers from an earlier term are stale. The poll is not awaited, so that a slow node delays no message.
      if (ageMs > 2 * POLL_MS) {
        answers = new Map();
        traffic = undefined;
      }
      polledAt = clock.steady();
      poll(control).catch((error) => ctx.log.warn("failed to ask the nodes for their problems", { error }));
    }
    const nodes = control.nodes();
    // Gossip also remembers nodes that are down, which have their own finding, and nodes that were removed.
    const deadButReady = new Set(nodes.filter(isReady).map(({ status }) => gossipDeadText(status?.addr ?? "")));
    const isRelevant = ({ code, level, text }: HostProblem) =>
      level !== "info" && (code !== "gossip-dead" || deadButReady.has(text));
    const ofNodes = nodes.flatMap((node) =>
      hostFindings(subjectOf(node), (answers.get(node.id) ?? []).filter(isRelevant).slice(0, MAX_PROBLEMS_PER_NODE)),
    );
    const now = clock.now();
    const services = serviceStates(control, volumeRecordsOf(control), now);
    const findings = distinctFindings([
      ...ofNodes,
      ...currentFindings(ctx, [], services, control),
      ...(traffic ? siteErrorFindings(control, traffic.routes, traffic.at) : []),
    ]);
    return {
      findings,
      sightings: sightingsOf(findings, services, control, now),
      reporters: new Map(ofNodes.map(({ id, about }) => [id, about])),
      unanswered: new Set(nodes.filter(({ id }) => !answers.has(id)).map(({ id }) => id)),
    };
  };
}

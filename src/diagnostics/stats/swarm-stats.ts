/** A manager's side of `skein top`: collects the rows and the recent requests of all nodes. */
import type { Node } from "#proto/docker/swarmkit/objects_pb.js";
import { RestartPolicy_RestartCondition, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { notFound } from "../../base/errors.ts";
import { claimsOf } from "../../base/net/https-labels.ts";
import type { Clock } from "../../base/time/clock.ts";
import type { StoredEvent } from "../../engine/event-types.ts";
import { queryNode, queryNodes } from "../../engine/swarm/node-query.ts";
import { encodeCall } from "../../swarm/calls/node-call.ts";
import { type RouteTraffic, statsCalls } from "../../swarm/calls/stats-calls.ts";
import { enabledSettings } from "../../swarm/https/sites.ts";
import { isJob, stateOf } from "../../swarm/manager/common/tasks.ts";
import { stackOf } from "../../swarm/specs/start-order.ts";
import { nameOf, nodeNameById, nodeNameOf } from "../../swarm/status/names.ts";
import type { ControlApi } from "../../swarm/types.ts";
import { type KnownService, type ReportingNode, statsPeriods, statsReport } from "./report.ts";
import type { StatsQuery, StatsReport } from "./types.ts";

/** No request to a node starts later than this, so that unresponsive nodes cannot make the client time out. */
const LAST_START_MS = 15_000;

export interface StatsManager {
  readonly control: ControlApi;
  readonly clock: Clock;
  readonly signal?: AbortSignal | undefined;
}

function proxyNodes(control: ControlApi): Node[] {
  const id = enabledSettings(control)?.serviceId;
  const tasks = id
    ? control.tasks().filter((task) => task.serviceId === id && stateOf(task) === TaskState.RUNNING)
    : [];
  return [...new Set(tasks.map(({ nodeId }) => nodeId))].flatMap((nodeId) => control.node(nodeId) ?? []);
}

function knownServices(control: ControlApi): KnownService[] {
  const tasks = Map.groupBy(control.tasks(), ({ serviceId }) => serviceId);
  return control.services().map((service) => ({
    name: nameOf(service),
    stack: stackOf(service.spec),
    hasDomain: claimsOf(service.spec?.annotations?.labels).length > 0,
    restartsAlways:
      !isJob(service) &&
      (service.spec?.task?.restart?.condition ?? RestartPolicy_RestartCondition.ANY) ===
        RestartPolicy_RestartCondition.ANY,
    nodes: new Set(tasks.get(service.id)?.map(({ nodeId }) => nodeNameById(control, nodeId))),
  }));
}

/** `removals` reads the stored events of removed nodes. Their rows have left the swarm with them. */
export async function swarmStats(
  manager: StatsManager,
  query: StatsQuery,
  removals: () => Promise<readonly StoredEvent[]>,
): Promise<StatsReport> {
  const { control, clock } = manager;
  const { name } = query;
  const now = clock.now();
  const periods = statsPeriods(query, now);
  const request = encodeCall(statsCalls.read, { name, bounds: periods.bounds, isLive: periods.isLive });
  const ask = (node: Node) => queryNode(node, { ...manager, ...request, isLongListing: true });
  const [outcomes, removed] = await Promise.all([
    queryNodes(control.nodes(), ask, { clock, lastStartMs: LAST_START_MS }),
    periods.isLive ? [] : removals(),
  ]);
  const proxies = new Set(proxyNodes(control).map(({ id }) => id));
  const nodes = outcomes.map(
    (outcome): ReportingNode => ({
      name: nodeNameOf(outcome.node),
      joinedAt: 1000 * Number(outcome.node.meta?.createdAt?.seconds ?? 0),
      hasProxy: proxies.has(outcome.node.id),
      stats: "value" in outcome ? outcome.value : outcome.failure.message,
    }),
  );
  const report = statsReport(periods, nodes, knownServices(control), now);
  const services = report.services.filter((service) => name === "" || [service.name, service.stack].includes(name));
  const gone = removed
    .filter(({ at }) => at > report.since)
    .map(({ id, attributes }) => ({ node: attributes.name || id, reason: "it has been removed from the swarm" }));
  if (name !== "" && services.length === 0)
    throw notFound(`no stack or service is named ${name}${periods.isLive ? "" : ", or was in this time"}`);
  return { ...report, services, missing: [...report.missing, ...gone] };
}

/** The recent requests of the proxies that respond. */
export async function swarmTraffic(manager: StatsManager): Promise<RouteTraffic[]> {
  const request = encodeCall(statsCalls.traffic, {});
  const ask = (node: Node) => queryNode(node, { ...manager, ...request, isLongListing: true });
  const outcomes = await queryNodes(proxyNodes(manager.control), ask, { ...manager, lastStartMs: LAST_START_MS });
  return outcomes.flatMap((outcome) => ("value" in outcome ? outcome.value : []));
}

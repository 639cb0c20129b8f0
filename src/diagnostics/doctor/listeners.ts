/** Compares this host's published ports with the sockets of its containers. It sends no packet, and runs only on request. */
import { formatHostPort } from "../../base/net/host-port.ts";
import { shown } from "../../base/text.ts";
import type { EngineContext } from "../../engine/context.ts";
import type { NodeFacts } from "./facts.ts";
import { problem } from "../health/findings.ts";
import { hostProblems } from "../health/host-problems.ts";
import type { HostProblem } from "../health/types.ts";

const MAX_LISTED = 16;

export function listenersOf({ network, registry }: EngineContext): NodeFacts["listeners"] {
  const running = network.view.listeners().flatMap((entry) => {
    const container = registry.byId(entry.sandbox);
    const isReady = container?.record.state.status === "running" && container.health?.status !== "starting";
    return isReady ? { ...entry, record: container.record } : [];
  });
  const served = new Set(
    running.filter((container) => container.unserved.length < container.published).map(({ sandbox }) => sandbox),
  );
  const failing = running
    .filter(({ unserved }) => unserved.length > 0)
    .map(({ sandbox, record, protocol, unserved, sockets }) => {
      const { "com.docker.swarm.service.id": id, "com.docker.swarm.service.name": name } = record.config.Labels;
      const isTarget = ({ port }: { port: number }) => Number(unserved.some(({ target }) => target === port));
      return {
        container: record.name.replace(/^\//, ""),
        ...(record.task && id && name && { service: { id, name } }),
        protocol,
        isPartial: served.has(sandbox),
        unserved: unserved.slice(0, MAX_LISTED),
        sockets: sockets.toSorted((a, b) => isTarget(b) - isTarget(a) || a.port - b.port).slice(0, MAX_LISTED),
      };
    });
  return { published: running.reduce((sum, { published }) => sum + published, 0), failing };
}

/**
 * Reports each service with a task that serves none of its published ports. The text names no task and no other socket,
 * because an alert follows a problem by its text.
 */
export function listenerProblems({ failing }: NodeFacts["listeners"]): HostProblem[] {
  const byService = Map.groupBy(failing, ({ service, isPartial }) => (isPartial ? undefined : service?.name));
  return [...byService].flatMap(([name, tasks]) => {
    if (name === undefined) return [];
    const list = (texts: string[]) => shown([...new Set(texts)].sort());
    const ports = tasks.flatMap(({ protocol, unserved }) => unserved.map(({ target }) => `${target}/${protocol}`));
    const bound = tasks
      .flatMap(({ sockets, unserved }) => sockets.filter(({ port }) => unserved.some(({ target }) => target === port)))
      .map(({ address, port }) => formatHostPort({ host: address, port }));
    const what = `nothing receives connections to port ${list(ports)} of service ${name}`;
    return bound.length > 0
      ? problem("listener-address", { what: `${what}, which listens on ${list(bound)}` })
      : problem("listener-missing", { what });
  });
}

/**
 * The problems of this host that alerts and metrics watch. Only these two include the listeners, because they wait
 * until a problem has lasted, and every program needs a moment to open its port.
 */
export const monitoredProblems = async (ctx: EngineContext): Promise<HostProblem[]> => [
  ...(await hostProblems(ctx)),
  ...listenerProblems(listenersOf(ctx)),
];

/**
 * Collects all Prometheus metrics. A scrape only reads existing state: it never waits for another host,
 * queries the kernel per container, or blocks the engine.
 */
import type { EngineContext } from "../../engine/context.ts";
import { dataPathMetrics } from "./data-paths.ts";
import { engineMetrics, processMetrics } from "./host.ts";
import { networkMetrics } from "./network.ts";
import type { ServiceTotals } from "../stats/recorder.ts";
import { serviceMetrics } from "./services.ts";
import { swarmMetrics } from "./swarm.ts";
import type { MetricFamily } from "./text.ts";
import type { Finding } from "../health/types.ts";

function problemMetrics(findings: readonly Finding[]): MetricFamily {
  const groups = [...Map.groupBy(findings, ({ code, level }) => `${code} ${level}`).values()];
  return {
    name: "skein_problems",
    help: "Number of current problems by code and level, as in docker info.",
    type: "gauge",
    samples: groups.flatMap(([first, ...rest]) =>
      first ? { labels: { code: first.code, level: first.level }, value: rest.length + 1 } : [],
    ),
  };
}

export const metricsOf = (
  ctx: EngineContext,
  findings: readonly Finding[],
  services: readonly ServiceTotals[],
): MetricFamily[] => [
  ...engineMetrics(ctx),
  problemMetrics(findings),
  ...swarmMetrics(ctx.swarm()?.node),
  ...serviceMetrics(services),
  ...networkMetrics(ctx.network),
  ...dataPathMetrics(ctx),
  ...processMetrics(ctx),
];

/**
 * Collects all Prometheus metrics. A scrape only reads existing state: it never waits, queries the kernel per
 * container, or blocks the engine.
 */
import type { EngineContext } from "../context.ts";
import { dataPathMetrics } from "./data-paths.ts";
import { engineMetrics, processMetrics } from "./host.ts";
import { networkMetrics } from "./network.ts";
import { swarmMetrics } from "./swarm.ts";
import type { MetricFamily } from "./text.ts";

export const metricsOf = (ctx: EngineContext, id: string): MetricFamily[] => [
  ...engineMetrics(ctx, id),
  ...swarmMetrics(ctx.swarm()?.node),
  ...networkMetrics(ctx.network),
  ...dataPathMetrics(ctx),
  ...processMetrics(ctx),
];

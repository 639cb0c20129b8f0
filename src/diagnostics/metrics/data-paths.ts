/** Prometheus metrics of the periodic check that overlay traffic passes between hosts. */
import type { EngineContext } from "../../engine/context.ts";
import { knownBlockedPaths } from "../health/blocked-paths.ts";
import { controlIfAny } from "../../swarm/optional-control.ts";
import { gauge, type MetricFamily } from "./text.ts";

export function dataPathMetrics(ctx: EngineContext): MetricFamily[] {
  const { dataPaths } = ctx.network;
  const blocked = dataPaths.blocked();
  const own: MetricFamily[] = [
    gauge("skein_data_paths", "Number of data paths to other hosts that this host checks.", dataPaths.count()),
    gauge("skein_data_paths_blocked", "Number of those paths that are blocked.", blocked.length),
    {
      name: "skein_data_path_blocked",
      help: "1 for each blocked data path, by host, encryption and direction.",
      type: "gauge",
      samples: blocked.map(({ host, encryption, blocked: direction = "" }) => ({
        labels: { host, encryption, direction },
        value: 1,
      })),
    },
  ];
  if (!controlIfAny(ctx.swarm()?.node)) return own;
  // The nodes at both ends may report the same path. Sorting the ends makes it count once.
  const paths = knownBlockedPaths(ctx).map(
    ({ reporter, peer, encryption }) => `${[reporter.about, peer.about || peer.name].sort()} ${encryption}`,
  );
  return [
    ...own,
    gauge(
      "skein_swarm_data_paths_blocked",
      "Number of blocked data paths that the swarm's nodes report.",
      new Set(paths).size,
    ),
  ];
}

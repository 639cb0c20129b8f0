/** Every route of the swarm. */
import { sleepWhile, systemClock } from "../../base/time/clock.ts";
import type { SwarmNode } from "../../swarm/types.ts";
import type { ApiRoute } from "../http/router.ts";
import type { SwarmApi } from "./lookup.ts";
import { caughtUp } from "./read-barrier.ts";
import { nodeRoutes } from "./nodes.ts";
import { planRoutes } from "./dry-run.ts";
import { releaseRoutes } from "./release.ts";
import { searchRoutes } from "./log-search.ts";
import { configRoutes, secretRoutes } from "./secrets.ts";
import { serviceRoutes } from "./services.ts";
import { swarmRoutes } from "./swarm.ts";
import { taskRoutes } from "./tasks.ts";

export type { SwarmApi } from "./lookup.ts";
export { currentIfPossible } from "./read-barrier.ts";
export { swarmHeader, swarmInfo } from "./info.ts";

const PREPARING_MS = 15_000;
/** About this node itself: they are the way out when the quorum is lost. */
const ownMatters = new Set(["/swarm/init", "/swarm/join", "/swarm/leave", "/swarm/unlock"]);

/** Routes of /swarm, /nodes, /services, /tasks, /secrets, /configs. */
export function allSwarmRoutes(api: SwarmApi): ApiRoute[] {
  const routes = [
    ...swarmRoutes(api),
    ...nodeRoutes(api),
    ...serviceRoutes(api),
    ...taskRoutes(api),
    ...planRoutes(api),
    ...releaseRoutes(api),
    ...searchRoutes(api),
    ...secretRoutes(api),
    ...configRoutes(api),
  ];
  return routes.map((route) => ({
    ...route,
    handle: async (request) => {
      await prepared(api.node(), request.signal);
      if (!ownMatters.has(route.pattern)) await caughtUp(api.node());
      return route.handle(request);
    },
  }));
}

/**
 * A manager that was started a moment ago answers when it knows, and not that it is none. The socket is open by then for
 * the sake of the containers.
 */
async function prepared(node: SwarmNode | undefined, signal: AbortSignal): Promise<void> {
  if (!node) return;
  const isPreparing = () => node.local().preparing === true;
  await sleepWhile(systemClock, PREPARING_MS, isPreparing, (changed) => node.onChange(changed), signal);
}

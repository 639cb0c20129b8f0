/** Assembles the swarm routes. */
import { sleepWhile, systemClock } from "../../base/time/clock.ts";
import type { SwarmNode } from "../../swarm/types.ts";
import type { ApiRoute } from "../http/router.ts";
import { alertRoutes } from "./alerts.ts";
import { currentCopyRoutes } from "./current-copy.ts";
import { planRoutes } from "./dry-run.ts";
import { encryptionRoutes } from "./encryption.ts";
import { httpsRoutes } from "./https.ts";
import { jobRoutes } from "./jobs.ts";
import { searchRoutes } from "./log-search.ts";
import type { SwarmApi } from "./lookup.ts";
import { moveRoutes } from "./moves.ts";
import { nodeRoutes } from "./nodes.ts";
import { policyRoutes } from "./policy.ts";
import { caughtUp } from "./read-barrier.ts";
import { releaseRoutes } from "./release.ts";
import { configRoutes, secretRoutes } from "./secrets.ts";
import { servicePinRoutes } from "./service-pin.ts";
import { serviceRoutes } from "./services.ts";
import { slotRoutes } from "./slots.ts";
import { stackPreviewRoutes } from "./stack-preview.ts";
import { stackPlanRoutes } from "./stack-plan.ts";
import { stackReleaseRoutes } from "./stack-releases.ts";
import { stackRollbackRoutes } from "./stack-rollback.ts";
import { swarmRoutes } from "./swarm.ts";
import { taskRoutes } from "./tasks.ts";
import { verdictRoutes } from "./verdicts.ts";
import { drainImageRoutes } from "./drain-images.ts";
import { volumeMoveRoutes } from "./volume-moves.ts";
import { useRoutes } from "./uses.ts";
import { oneOffRoutes } from "./one-offs.ts";
import { serviceStopRoutes } from "./service-stop.ts";

export { swarmHeader } from "./info.ts";
export type { SwarmApi } from "./lookup.ts";
export { currentIfPossible } from "./read-barrier.ts";

const PREPARING_MS = 15_000;
/**
 * Routes that manage this node's membership. They must work without a quorum, because they are how one recovers from
 * its loss.
 */
const membershipRoutes = new Set(["/swarm/init", "/swarm/join", "/swarm/leave", "/swarm/unlock"]);

/** Routes of /swarm, /nodes, /services, /tasks, /secrets, /configs. */
export function allSwarmRoutes(api: SwarmApi): ApiRoute[] {
  const routes = [
    ...swarmRoutes(api),
    ...encryptionRoutes(api),
    ...nodeRoutes(api),
    ...serviceRoutes(api),
    ...taskRoutes(api),
    ...planRoutes(api),
    ...stackPreviewRoutes(api),
    ...stackPlanRoutes(api),
    ...stackReleaseRoutes(api),
    ...stackRollbackRoutes(api),
    ...releaseRoutes(api),
    ...servicePinRoutes(api),
    ...serviceStopRoutes(api),
    ...oneOffRoutes(api),
    ...jobRoutes(api),
    ...(api.sendAlert ? alertRoutes(api, api.sendAlert) : []),
    ...httpsRoutes(api),
    ...verdictRoutes(api),
    ...moveRoutes(api),
    ...volumeMoveRoutes(api),
    ...drainImageRoutes(api),
    ...currentCopyRoutes(api),
    ...policyRoutes(api),
    ...slotRoutes(api),
    ...searchRoutes(api),
    ...secretRoutes(api),
    ...configRoutes(api),
    ...useRoutes(api),
  ];
  return routes.map((route) => ({
    ...route,
    handle: async (request) => {
      await prepared(api.node(), request.signal);
      if (!membershipRoutes.has(route.pattern)) await caughtUp(api.node(), request.signal);
      return route.handle(request);
    },
  }));
}

/**
 * Waits until the swarm node has initialized, so that a manager that has just started does not report that it is not a
 * manager. The socket opens earlier to serve container requests.
 */
async function prepared(node: SwarmNode | undefined, signal: AbortSignal): Promise<void> {
  if (!node) return;
  const isPreparing = () => node.local().preparing === true;
  await sleepWhile(systemClock, PREPARING_MS, isPreparing, (changed) => node.onChange(changed), signal);
}

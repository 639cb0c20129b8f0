/** /skein/v1: the progress of a drain, and rebalancing. */
import { drainView, rebalanceProgress, rebalanceView } from "../../swarm/move-status.ts";
import { json } from "../http/reply.ts";
import type { ApiRoute } from "../http/router.ts";
import { controlOf, findNode, type SwarmApi, swarmRoute } from "./lookup.ts";

export function moveRoutes(api: SwarmApi): ApiRoute[] {
  return [
    // The progress of a node's drain.
    swarmRoute("GET", "/skein/v1/nodes/:id/drain", ({ params }) => {
      const control = controlOf(api);
      return json(drainView(control, findNode(control, params.id), Date.now()));
    }),
    // The moves that a rebalance would make.
    swarmRoute("GET", "/skein/v1/rebalance/plan", () => json(rebalanceView(controlOf(api)))),
    // The progress of the latest rebalance.
    swarmRoute("GET", "/skein/v1/rebalance", () => json(rebalanceProgress(controlOf(api), Date.now()))),
    // Starts a rebalance, and returns its plan.
    swarmRoute("POST", "/skein/v1/rebalance", async () => {
      const control = controlOf(api);
      const plan = rebalanceView(control);
      if (plan.moves.length > 0) await control.rebalance();
      return json(plan);
    }),
  ];
}

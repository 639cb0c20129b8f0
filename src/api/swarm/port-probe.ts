/** A node's route for the probes that find blocked ports. */
import type { Engine } from "../../engine/types.ts";
import { portProbeCall } from "../../swarm/calls/probe-calls.ts";
import type { ApiRoute } from "../http/router.ts";
import { nodeRoute } from "./node-route.ts";

export function portProbeRoutes({ network }: Engine): ApiRoute[] {
  return [
    // Sends probes to the swarm's ports on other nodes, and lists the probes of the same run that have passed.
    nodeRoute(portProbeCall, (request) => network.probePorts(request)),
  ];
}

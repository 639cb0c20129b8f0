/**
 * `POST /skein/v1/services/ID/release?slot=N`: unpins a slot from the node that has its volumes, so that it may start
 * on another node.
 */
import type { VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { invalid } from "../../base/errors.ts";
import type { ReleaseView } from "../../diagnostics/inspect/types.ts";
import { json } from "../http/reply.ts";
import type { ApiRoute } from "../http/router.ts";
import { controlOf, findService, type SwarmApi, swarmRoute } from "./lookup.ts";

const keyOf = ({ source, serviceName, slot, nodeId }: VolumePin) => `${nodeId} ${serviceName} ${slot} ${source}`;

export function releaseRoutes(api: SwarmApi): ApiRoute[] {
  return [
    // Unpins a slot from the node that has its volumes.
    swarmRoute("POST", "/skein/v1/services/:id/release", async ({ params, query }) => {
      const control = controlOf(api);
      const slot = query.string("slot") ?? "";
      if (!/^\d{1,15}$/.test(slot)) throw invalid(`invalid slot '${slot}': must be a number`);
      const before = control.cluster().volumePins;
      await control.releaseSlot(findService(control, params.id).id, BigInt(slot));
      const kept = new Set(control.cluster().volumePins.map(keyOf));
      const released = before
        .filter((pin) => !kept.has(keyOf(pin)))
        .map((pin) => ({
          service: pin.serviceName,
          slot: Number(pin.slot),
          source: pin.source,
          node: pin.hostname || pin.nodeId,
        }));
      return json({ released } satisfies ReleaseView);
    }),
  ];
}

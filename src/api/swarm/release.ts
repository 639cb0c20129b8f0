/**
 * `POST /skein/v1/services/ID/release?slot=N`: unpins a slot from the node that has its volumes, so that it may start
 * on another node.
 */
import type { VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import type { ReleaseView } from "../../diagnostics/inspect/types.ts";
import { json } from "../http/reply.ts";
import type { ApiRoute } from "../http/router.ts";
import { controlOf, findService, type SwarmApi, slotParameter, swarmRoute } from "./lookup.ts";

const keyOf = ({ source, serviceName, slot, nodeId }: VolumePin) => `${nodeId} ${serviceName} ${slot} ${source}`;

export const pinView = (pin: VolumePin): ReleaseView["released"][number] => ({
  service: pin.serviceName,
  slot: Number(pin.slot),
  source: pin.source,
  node: pin.hostname || pin.nodeId,
});

export function releaseRoutes(api: SwarmApi): ApiRoute[] {
  return [
    // Unpins a slot from the node that has its volumes. With `hold`, the slot then waits for a restore.
    swarmRoute("POST", "/skein/v1/services/:id/release", async (request) => {
      const control = controlOf(api);
      const slot = slotParameter(request);
      const before = control.pins();
      const serviceId = findService(control, request.params.id).id;
      await control.releaseSlots([{ serviceId, slot }], request.query.bool("hold"));
      const kept = new Set(control.pins().map(keyOf));
      const released = before.filter((pin) => !kept.has(keyOf(pin))).map(pinView);
      return json({ released } satisfies ReleaseView);
    }),
  ];
}

/** /skein/v1/slots: where each stateful slot has its data. */
import type { StatefulSlotList } from "../../swarm/volumes/slot-views.ts";
import { statefulSlots } from "../../swarm/volumes/stateful-slots.ts";
import { isBindPath } from "../../swarm/volumes/storage.ts";
import { json } from "../http/reply.ts";
import type { ApiRoute } from "../http/router.ts";
import { controlOf, findService, type SwarmApi, swarmRoute } from "./lookup.ts";

/** The timeout for querying a node. It is short, because the list is needed most when a node is unresponsive. */
const NODE_TIMEOUT_MS = 5_000;

export function slotRoutes(api: SwarmApi): ApiRoute[] {
  return [
    // The stateful slots of all services, or of `service`, with their volumes, nodes and pins. With `oldCopies`, the
    // nodes are also queried for old copies of the volumes. With `pinnedVolumes`, all pinned volumes are named.
    // With `leftoverPins`, the pins of removed services are listed.
    swarmRoute("GET", "/skein/v1/slots", async ({ query }) => {
      const control = controlOf(api);
      const name = query.string("service");
      const services = name === "" ? control.services() : [findService(control, name)];
      const old = query.bool("oldCopies") ? await api.oldCopies?.(NODE_TIMEOUT_MS) : undefined;
      const pinned =
        query.bool("pinnedVolumes") &&
        new Set(control.pins().flatMap(({ source }) => (isBindPath(source) ? [] : source)));
      const leftoverPins =
        query.bool("leftoverPins") &&
        control
          .pins()
          .filter(({ serviceName }) => !control.named("service", serviceName))
          .map(({ source, serviceName, nodeId }) => ({ source, service: serviceName, nodeId }));
      const list: StatefulSlotList = {
        slots: statefulSlots(control, services, old?.copies ?? []),
        unreachable: old?.unreachable ?? [],
        ...(pinned && { pinnedVolumes: [...pinned] }),
        ...(leftoverPins && { leftoverPins }),
      };
      return json(list);
    }),
  ];
}

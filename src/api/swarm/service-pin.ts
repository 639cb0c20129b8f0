/** The routes of `skein service pin` and `unpin`. */
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import type { ServicePinView } from "../../diagnostics/inspect/types.ts";
import { isRemovedPinned } from "../../swarm/manager/deciding/volumes/pins/commands.ts";
import { pinnedBy, stays, allowsMultipleWriters } from "../../swarm/manager/deciding/records/pinned.ts";
import { nameOf } from "../../swarm/status/names.ts";
import type { ControlApi } from "../../swarm/types.ts";
import { dataWarnings, pinsOfService } from "../../swarm/volumes/pin-warnings.ts";
import { json } from "../http/reply.ts";
import type { ApiRoute } from "../http/router.ts";
import { controlOf, findService, type SwarmApi, swarmRoute } from "./lookup.ts";
import { pinView } from "./release.ts";
import { otherVolumeWarnings } from "./start-warnings.ts";

function viewOf(name: string, service: Service | undefined, control: ControlApi, warnings: string[]): ServicePinView {
  if (!service || !stays(service)) return { service: name, pinnedBy: [], pins: [], warnings };
  const pins = pinsOfService({ service, pins: () => control.pins(name), node: (id) => control.node(id) });
  return {
    service: name,
    pinnedBy: pinnedBy(service),
    pins: pins.map(pinView),
    ...(allowsMultipleWriters(service) && { multipleWriters: true }),
    warnings,
  };
}

export function servicePinRoutes(api: SwarmApi): ApiRoute[] {
  return [
    // Pins each slot of a service to the node that has its volumes, without changing its spec. `multipleWriters`
    // declares that several tasks may write to them at once.
    swarmRoute("POST", "/skein/v1/services/:id/pin", async ({ params, query }) => {
      const control = controlOf(api);
      const stored = findService(control, params.id);
      const before = { service: stored, pins: control.pins(nameOf(stored)) };
      const multipleWriters = query.bool("multipleWriters");
      const service = await control.pinService(before.service.id, multipleWriters);
      const view = viewOf(nameOf(service), service, control, dataWarnings(before, service, control));
      view.warnings.push(...(await otherVolumeWarnings(api, control, before.service, service)));
      if (before.service.multipleWriters && !view.multipleWriters) {
        view.warnings.push(`${view.service} no longer allows multiple writers`);
      }
      if (view.pins.length === 0) {
        view.warnings.push(
          `${view.service} has no task with a local volume or a writable bind mount; ` +
            "each slot is pinned where it next starts with one, which may be any node",
        );
      }
      return json(view satisfies ServicePinView);
    }),

    // Turns off the pin of a service, even of a removed one, whatever its labels say.
    swarmRoute("POST", "/skein/v1/services/:id/unpin", async ({ params }) => {
      const control = controlOf(api);
      const isRemoved =
        isRemovedPinned(params.id, control.cluster(), control.pins(params.id)) && !control.named("service", params.id);
      const id = isRemoved ? params.id : findService(control, params.id).id;
      await control.unpinService(id);
      const service = control.service(id);
      const name = service ? nameOf(service) : params.id;
      return json(viewOf(name, service, control, []) satisfies ServicePinView);
    }),
  ];
}

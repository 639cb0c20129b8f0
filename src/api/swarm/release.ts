/** The routes of `skein service release`, which unpins slots from the nodes that have their volumes. */
import type { VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { invalid } from "../../base/errors.ts";
import { bool, int, list, str, struct } from "../../base/go-json.ts";
import type { ReleaseView } from "../../diagnostics/inspect/types.ts";
import type { ControlApi, SlotRef } from "../../swarm/types.ts";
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

const releaseRequest = struct({ slots: list(struct({ service: str, slot: int })), hold: bool, dryRun: bool });

async function release(control: ControlApi, slots: readonly SlotRef[], hold: boolean): Promise<ReleaseView> {
  // A leader of 0.7 would also release what no slot here mounts.
  control.previewRelease(slots, hold);
  const before = control.pins();
  await control.releaseSlots(slots, hold);
  const kept = new Set(control.pins().map(keyOf));
  return { released: before.filter((pin) => !kept.has(keyOf(pin))).map(pinView) };
}

export function releaseRoutes(api: SwarmApi): ApiRoute[] {
  return [
    // Unpins a slot from the node that has its volumes. With `hold`, the slot then waits for a restore.
    swarmRoute("POST", "/skein/v1/services/:id/release", async (request) => {
      const control = controlOf(api);
      const slot = slotParameter(request);
      const serviceId = findService(control, request.params.id).id;
      return json((await release(control, [{ serviceId, slot }], request.query.bool("hold"))) satisfies ReleaseView);
    }),

    // Unpins several slots at once. With `dryRun`, it only returns the pins that would end.
    swarmRoute("POST", "/skein/v1/slots/release", async (request) => {
      const control = controlOf(api);
      const { slots, hold, dryRun } = await request.json(releaseRequest);
      if (slots.length === 0 || slots.some(({ service, slot }) => service === "" || slot < 0))
        throw invalid("expected at least one slot, each with a service and a number");
      const refs = slots.map(({ service, slot }) => ({
        serviceId: findService(control, service).id,
        slot: BigInt(slot),
      }));
      const view = dryRun
        ? { released: control.previewRelease(refs, hold).map(pinView) }
        : await release(control, refs, hold);
      return json(view satisfies ReleaseView);
    }),
  ];
}

/** The methods of the control API that concern pins, writers and moves. */
import { notFound } from "../../../../base/errors.ts";
import type { Clock } from "../../../../base/time/clock.ts";
import type { ObjectStore } from "../../../store/store.ts";
import type { ControlApi } from "../../../types.ts";
import { allPins, pinsOfName } from "../records/volume.ts";
import { repinSlot } from "./copies/repin.ts";
import { unpinnedData } from "./moves/drain-volumes.ts";
import { planVolumeMove } from "./moves/plan.ts";
import { beginReinstate } from "./moves/reinstate.ts";
import { beginMove, cancelVolumeMove } from "./moves/transitions.ts";
import { pinService, unpinService } from "./pins/commands.ts";
import { withDirectories } from "./pins/directories.ts";
import { planRelease, releaseSlots } from "./pins/release.ts";
import { inheritedCommands } from "./pins/remembered.ts";
import { scalingWait, writerWarnings } from "./writers/warnings.ts";

export const dataApi = (store: ObjectStore, clock: Clock) =>
  ({
    pins: (name) => (name === undefined ? allPins(store.view) : pinsOfName(name, store.view)),
    writerWarnings: (before, service) => writerWarnings(before, withDirectories(service, store.view), store.view),
    scalingWait(service) {
      const inherited = store.view.get("service", service.id) ? {} : inheritedCommands(service, store.view);
      return scalingWait(withDirectories({ ...service, ...inherited }, store.view), store.view);
    },
    pinService: async (id, multipleWriters) => {
      await store.update((tx) => pinService(tx, id, clock.now(), multipleWriters));
      const service = store.view.get("service", id);
      if (!service) throw notFound(`service ${id} not found`);
      return service;
    },
    unpinService: (ref) => store.update((tx) => unpinService(tx, ref, clock.now())),
    releaseSlots: (slots, hold) => store.update((tx) => releaseSlots(tx, slots, clock.now(), hold)),
    previewRelease: (slots, hold) => planRelease(slots, store.view, hold).ended,
    previewVolumeMove: (serviceId, slot, targetNodeId) => planVolumeMove({ serviceId, slot, targetNodeId }, store.view),
    unpinnedData: (node) => unpinnedData(node, store.view),
    createVolumeMove: (move) => store.update((tx) => beginMove(tx, move, clock.now())),
    cancelVolumeMove: (id) => store.update((tx) => cancelVolumeMove(tx, id)),
    repinSlot: (request) => store.update((tx) => repinSlot(tx, request, clock.now())),
    restoreOldCopy: (move) => store.update((tx) => beginReinstate(tx, move, clock.now())),
  }) satisfies Partial<ControlApi>;

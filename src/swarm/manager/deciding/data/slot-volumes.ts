/** Answers the planner's questions about a service's volumes. This module is pure. */
import type { Service, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import type { Reader } from "../../../store/memory.ts";
import { allPins } from "./pins/records.ts";
import type { SlotVolumes } from "../plan/slot-volumes.ts";
import {
  pinInputs,
  dataWaitText,
  constraintsWithData,
  cannotFollowData,
  isReleasedForUpdate,
} from "./pins/excluded-data.ts";
import { blockedUpdateWait } from "./placement/blocked-updates.ts";
import { precedingSlots } from "./pins/pins.ts";
import { type OrchestratorInputs, inputsFrom } from "../plan/inputs.ts";

/** A preview supplies the `pins` that its change would store. */
export function slotVolumes(
  service: Service,
  view: Reader,
  pins: () => readonly VolumePin[] = () => allPins(view),
): SlotVolumes {
  const inputs = { ...pinInputs(service, view), view, pins };
  return {
    dataWait: (task) => dataWaitText(task, inputs),
    constraintsWithData: (task) => constraintsWithData(task, inputs),
    blockedWait: (task) => blockedUpdateWait(task, inputs),
    cannotFollowData: (task) => cannotFollowData(task, inputs),
    isReleasedForUpdate: (task) => isReleasedForUpdate(task, inputs),
    precedingSlots: () => precedingSlots(service, view),
  };
}

/** The planner's inputs from the store alone, for a single plan outside the orchestrator's loop. */
export const storedInputs = (service: Service, view: Reader, wall: number): OrchestratorInputs =>
  inputsFrom(service, slotVolumes(service, view), view, wall);

/** Answers the planner's questions about a service's volumes. This module is pure. */
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import type { Reader } from "../../../store/memory.ts";
import { stays } from "../records/pinned.ts";
import { stateOfPin } from "../records/volume.ts";
import type { SlotVolumes } from "../plan/slot-volumes.ts";
import {
  cannotFollowData,
  constraintsWithData,
  dataWaitText,
  isReleasedForUpdate,
  mountedPins,
  pinInputs,
} from "./pins/excluded-data.ts";
import { blockedUpdateOf } from "./placement/blocked-updates.ts";
import { precedingSlots } from "./pins/pins.ts";
import { inputsFrom, type OrchestratorInputs } from "../plan/inputs.ts";

export function slotVolumes(service: Service, view: Reader): SlotVolumes {
  const inputs = pinInputs(service, view);
  return {
    dataWait: (task) => dataWaitText(task, inputs),
    constraintsWithData: (task) => constraintsWithData(task, inputs),
    blockedWait: (task) => blockedUpdateOf(task, service, view)?.text,
    keepsVersionWhileBlocked: (task) => blockedUpdateOf(task, service, view)?.keepsVersion === true,
    cannotFollowData: (task) => cannotFollowData(task, inputs),
    isReleasedForUpdate: (task) => isReleasedForUpdate(task, inputs),
    isBoundToNode: (task) =>
      stays(service) &&
      mountedPins(task.slot, inputs).some((pin) => pin.nodeId === task.nodeId && stateOfPin(pin) === "bound"),
    precedingSlots: () => (stays(service) ? precedingSlots(service, view) : []),
  };
}

/** The planner's inputs from the store alone, for a single plan outside the orchestrator's loop. */
export const storedInputs = (service: Service, view: Reader, wall: number): OrchestratorInputs =>
  inputsFrom(service, slotVolumes(service, view), view, wall);

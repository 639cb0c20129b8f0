/** What the orchestrator, and other planners that this folder builds on, may use of it. The rest is in `index.ts`. */
export { isProven } from "./copies/proofs.ts";
export {
  cannotFollowData,
  constraintsWithData,
  dataWait,
  dataWaitText,
  isReleasedForUpdate,
  pinInputs,
  tasksKeptWithData,
} from "./pins/excluded-data.ts";
export { storeWithPins } from "./pins/in-place.ts";
export { hasPinLabel, keptVolumesOf, needsSingleWriter, stays } from "./pins/pinned.ts";
export { precedingSlots } from "./pins/pins.ts";
export { allPins, pinsChangedBy } from "./pins/records.ts";
export { blockedUpdateWait } from "./placement/blocked-updates.ts";
export { asPredecessor, followsDataTo, moveWarning } from "./placement/predecessor.ts";

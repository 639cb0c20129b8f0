/** All that the control API, the scheduler, the orchestrator and the dispatcher may use of this folder. */

// Requests, and the transactions that change services, nodes and tasks.
export { dataApi } from "./commands.ts";
export { accessProblem } from "./moves/access-check.ts";
export {
  dropLeftoverPins,
  recordTaskStatus,
  removeServiceWithData,
  storeNewService,
  writeService,
} from "./pins/changes.ts";
export { endDeletedVolume } from "./pins/deleted-volumes.ts";

// What a service's pin means for its updates and its slots.
export {
  cannotFollowData,
  constraintsWithData,
  dataWait,
  dataWaitText,
  isReleasedForUpdate,
  pinInputs,
  tasksKeptWithData,
} from "./pins/excluded-data.ts";
export { hasPinLabel, needsSingleWriter, stays } from "./pins/pinned.ts";
export { precedingSlots } from "./pins/pins.ts";
export { allPins, pinsChangedBy } from "./pins/records.ts";

// Placement.
export { assignWithData, isPlacedByPins, volumeHoldOn } from "./placement/assignment.ts";
export { type PinnedPlacement, PinnedPlacer } from "./placement/placer.ts";
export { asPredecessor, followsDataTo, moveWarning } from "./placement/predecessor.ts";
export { DataScheduling } from "./placement/scheduling.ts";

// What nodes are told and asked.
export { incomingTasks } from "./moves/plan.ts";
export { canCheck } from "./moves/preflight.ts";
export { nodesWithPins, nodesWithPinsOf, pinnedResources } from "./pins/pinned-resources.ts";

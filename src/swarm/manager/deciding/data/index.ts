/** What the control API, the scheduler and the dispatcher may use of this folder, besides `planning.ts`. */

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

// Placement.
export { assignWithData, isPlacedByPins, volumeHoldOn } from "./placement/assignment.ts";
export { hasPrecedence, keepRoomFrom } from "./placement/kept-room.ts";
export { type PinnedPlacement, PinnedPlacer } from "./placement/placer.ts";
export { DataScheduling } from "./placement/scheduling.ts";

// The assignments and requests that nodes receive.
export { incomingTasks } from "./moves/plan.ts";
export { nodesWithPins, nodesWithPinsOf, pinnedResources } from "./pins/pinned-resources.ts";

/** What the control API, the orchestrator and the dispatcher may use of this folder. */

// Requests, and the transactions that change services, nodes and tasks.
export { dataApi } from "./commands.ts";
export {
  dropPinsOfNode,
  recordTaskStatus,
  removeServiceWithData,
  storeNewService,
  writeService,
} from "./pins/changes.ts";
export { endDeletedVolume } from "./pins/deleted-volumes.ts";

// The planner's inputs, and requests to it.
export { evict } from "./evict.ts";
export { dataWait, pinInputs, tasksKeptWithData } from "./pins/excluded-data.ts";
export { storeWithPins } from "./pins/in-place.ts";
export { slotVolumes, storedInputs } from "./slot-volumes.ts";

// The assignments and requests that nodes receive.
export { incomingTasks } from "./moves/plan.ts";
export { PinnedResourceLists } from "./pins/pinned-resources.ts";

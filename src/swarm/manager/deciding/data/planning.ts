/** What the orchestrator, and other planners that this folder builds on, may use of it. The rest is in `index.ts`. */
export { isProven } from "./copies/proofs.ts";
export { evict } from "./evict.ts";
export { dataWait, pinInputs, tasksKeptWithData } from "./pins/excluded-data.ts";
export { storeWithPins } from "./pins/in-place.ts";
export { pinsChangedBy } from "./pins/records.ts";
export { moveWarning } from "./placement/predecessor.ts";
export { slotVolumes, storedInputs } from "./slot-volumes.ts";

/** What the scheduler and the planner share about a slot's replacement. This module is pure. */
import type { Task, Service } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState, UpdateConfig_UpdateOrder } from "#proto/docker/swarmkit/types_pb.js";
import { isStateful } from "../../../volumes/storage.ts";

/** Whether a drain or rebalance starts the replacement first. Stateful tasks may overlap only in an update. */
export const movesStartFirst = ({ spec }: Service, task: Task): boolean =>
  spec?.update?.order === UpdateConfig_UpdateOrder.START_FIRST && !isStateful(task);

/** A shut-down copy of a task, for forecasts and for new history entries. Never write it over a stored task. */
export const asShutDown = (task: Task): Task => ({ ...task, desiredState: TaskState.SHUTDOWN });

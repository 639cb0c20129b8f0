/** Reads and writes a service's `UpdateStatus`. This module is pure. */
import { create } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import {
  type UpdateConfig,
  UpdateConfig_UpdateOrder,
  type UpdateFailure,
  UpdateFailureSchema,
  UpdateStatus_UpdateState,
  UpdateStatusSchema,
} from "#proto/docker/swarmkit/types_pb.js";
import { containerOf } from "../../../specs/image-pin.ts";
import { exitReason } from "../../common/tasks.ts";
import { needsSingleWriter } from "./pinned.ts";

const { UPDATING, PAUSED, COMPLETED, ROLLBACK_STARTED, ROLLBACK_PAUSED, ROLLBACK_COMPLETED } = UpdateStatus_UpdateState;

export type ServiceEdit = (service: Service) => Service;

export const isRollingBack = ({ updateStatus }: Service): boolean => updateStatus?.state === ROLLBACK_STARTED;

/** Whether the service has its spec from a rollback, which may have ended. */
export const isRolledBack = ({ updateStatus }: Service): boolean =>
  updateStatus !== undefined && updateStatus.state >= ROLLBACK_STARTED;

export const isUpdateUnderWay = (service: Service): boolean =>
  service.updateStatus?.state === UPDATING || isRollingBack(service);

export const isUpdatePaused = ({ updateStatus }: Service): boolean =>
  updateStatus?.state === PAUSED || updateStatus?.state === ROLLBACK_PAUSED;

export const isUpdateCompleted = ({ updateStatus }: Service): boolean =>
  updateStatus?.state === COMPLETED || updateStatus?.state === ROLLBACK_COMPLETED;

/** Whether the update waits for a prerequisite. */
export const isUpdateWaiting = ({ updateStatus }: Service): boolean =>
  updateStatus?.state === UPDATING && updateStatus.waiting === true;

export const updateConfigOf = (service: Service): UpdateConfig | undefined =>
  isRollingBack(service) ? service.spec?.rollback : service.spec?.update;

export const updatesStartFirst = (service: Service): boolean =>
  updateConfigOf(service)?.order === UpdateConfig_UpdateOrder.START_FIRST && !needsSingleWriter(service);

function withStatus(state: UpdateStatus_UpdateState, message: string, wall: number, waiting = false): ServiceEdit {
  return (service) => {
    const time = timestampFromMs(wall);
    const startedAt = service.updateStatus?.startedAt ?? time;
    const updateStatus = create(UpdateStatusSchema, { state, message, startedAt });
    if (state !== UPDATING && state !== COMPLETED) updateStatus.failure = service.updateStatus?.failure;
    if (state >= ROLLBACK_STARTED) updateStatus.rolledBackOn = service.updateStatus?.rolledBackOn;
    if (state === UPDATING) updateStatus.waiting = waiting;
    if (state === COMPLETED || state === ROLLBACK_COMPLETED) updateStatus.completedAt = time;
    return { ...service, updateStatus };
  };
}

/**
 * Marks the update as in progress, or returns undefined if nothing changes. A rollback keeps its reason in the message.
 */
export function inProgress(
  service: Service,
  waitingFor: string | undefined,
  wall: number,
  dataWait?: string,
): ServiceEdit | undefined {
  if (isRollingBack(service)) return rollbackInProgress(service, dataWait);
  const message = `update ${waitingFor ?? dataWait ?? "in progress"}`;
  if (service.updateStatus?.message === message) return undefined;
  return withStatus(UPDATING, message, wall, waitingFor !== undefined);
}

function rollbackInProgress({ updateStatus }: Service, dataWait: string | undefined): ServiceEdit | undefined {
  if (!updateStatus) return undefined;
  const rollbackReason = updateStatus.rollbackReason || updateStatus.message;
  const message = dataWait === undefined ? rollbackReason : `${rollbackReason}; ${dataWait}`;
  if (message === updateStatus.message) return undefined;
  return (service) => ({ ...service, updateStatus: { ...updateStatus, message, rollbackReason } });
}

export const completed = (service: Service, wall: number): ServiceEdit =>
  isRollingBack(service)
    ? withStatus(ROLLBACK_COMPLETED, "rollback completed", wall)
    : withStatus(COMPLETED, "update completed", wall);

export const paused = (service: Service, why: string, wall: number): ServiceEdit =>
  isRollingBack(service)
    ? withStatus(ROLLBACK_PAUSED, `rollback paused ${why}`, wall)
    : withStatus(PAUSED, `update paused ${why}`, wall);

export const updateFailureOf = (task: Task): UpdateFailure =>
  create(UpdateFailureSchema, { taskId: task.id, error: exitReason(task), image: containerOf(task.spec)?.image ?? "" });

/**
 * Adds the task that has caused an update's failure action. A rollback that fails keeps the record of its own cause.
 */
export function withFailure(action: ServiceEdit, failure: UpdateFailure): ServiceEdit {
  return (service) => {
    const edited = action(service);
    if (isRollingBack(service) || !edited.updateStatus) return edited;
    return { ...edited, updateStatus: { ...edited.updateStatus, failure } };
  };
}

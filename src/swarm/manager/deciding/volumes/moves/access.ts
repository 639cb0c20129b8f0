/**
 * Runs the backup and restore jobs that stop a volume's users (`skein.volume.access=stopped`) or replace its content
 * (`replace`). This module is pure. Before it assigns such a job's task, the scheduler creates a `VolumeMove` record
 * with one node as both source and target. The record passes through these phases:
 *
 *     stopped:  COPYING: check ──> STOPPING ──> FINAL: the job runs ──> COMMITTED
 *     replace:  COPYING: the job fills the staging directories ──> STOPPING: then seal ──> COMMITTED
 */
import { create } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import {
  JobRun_State,
  type Task,
  type VolumeMove,
  VolumeMove_Kind,
  VolumeMove_Phase,
  VolumeMoveSchema,
  type VolumePin,
} from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability } from "#proto/docker/swarmkit/specs_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { labelValue } from "../../../../../base/labels/values.ts";
import { nodeNameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import type { Transaction } from "../../../../store/transaction.ts";
import { accessedVolumes, accessOf, isAccessTask } from "../../../../volumes/access.ts";
import type { NodeSurvey } from "../../../../volumes/transfers.ts";
import { recordOf } from "../../jobs/record.ts";
import { editPins, isHeldPin, pinRecordOf, pinsOn } from "../../records/volume.ts";
import { inputsOfTask } from "../evict.ts";
import { stays } from "../../records/pinned.ts";
import { checkBeforeCopy } from "../pins/start-checks.ts";
import { exitReason, isDesiredRunning, isLost, isOver, stateOf } from "../../../common/tasks.ts";
import { claimedVolumes, isAccessSite, pinsFollowedByJob } from "./access-site.ts";
import { pinsForJob } from "./first-restore.ts";
import { admitsJob, allMoves, blocksAccess, usersOf, writeMove } from "../../records/move.ts";
import { failOnRequest } from "../../plan/requests.ts";
import { mayRunOn } from "../pins/pins.ts";

const { STOP, REPLACE } = VolumeMove_Kind;

/**
 * Called when the scheduler has found a node for a job's task. Returns the task's new fields if it may be assigned now.
 * If the job needs a `VolumeMove` record and has none, this creates it, and the task stays pending.
 */
export function admitJob(tx: Transaction, task: Task, nodeId: string, wall: number): Partial<Task> | undefined {
  const access = accessOf(task.serviceAnnotations);
  const own = allMoves(tx).find(({ jobTaskId }) => jobTaskId === task.id);
  if (own) {
    if (!admitsJob(own) || own.targetNodeId !== nodeId) return undefined;
    return { volumeMoveId: own.id, stagedVolumes: own.kind === REPLACE ? own.volumes : [] };
  }
  const pins = pinsForJob(task, tx);
  if (!isAccessSite(task, pins, nodeId, tx)) return undefined;
  const volumes = claimedVolumes(task, pins);
  if (access === "live") return { startCheck: checkBeforeCopy(volumes, nodeId, pins, tx.all("service")) };
  if (volumes.length === 0 || allMoves(tx).some((move) => blocksAccess(move, volumes))) return undefined;
  const name = nodeNameOf(tx.get("node", nodeId));
  const move = create(VolumeMoveSchema, {
    // Include the time: if a restored store places the task again, it must not reuse a transfer ID that a node has
    // closed.
    id: `${task.id}-${wall.toString(36)}`,
    kind: access === "replace" ? REPLACE : STOP,
    jobTaskId: task.id,
    serviceId: task.serviceId,
    serviceName: task.serviceAnnotations?.name ?? "",
    volumes,
    sourceNodeId: nodeId,
    targetNodeId: nodeId,
    sourceName: name,
    targetName: name,
    sourceEnded: true,
    maxDowntimeMs: BigInt(Math.round(labelValue(task.serviceAnnotations?.labels, "skein.volume.timeout"))),
    startedAt: timestampFromMs(wall),
  });
  editPins(tx, pins, () => pins);
  writeMove(tx, move);
  return undefined;
}

/**
 * Why a restore must fail: the node with its volume is down. If it waited or was retried, it would replace data that
 * may return intact, at a time that the operator has not chosen.
 */
export function lostRestore(task: Task, view: Reader): string | undefined {
  if (accessOf(task.serviceAnnotations) !== "replace") return undefined;
  const isMeant = ({ nodeId }: VolumePin) => mayRunOn(task, view.get("node", nodeId));
  for (const pins of pinsFollowedByJob(task, pinsOn(accessedVolumes(task), view), view).values()) {
    const meant = pins.some(isMeant) ? pins.filter(isMeant) : pins;
    const lost = meant.filter((pin) => !isHeldPin(pin) && isLost(view.get("node", pin.nodeId)));
    const pin = lost.find(({ serviceName }) => view.byName("service", serviceName)) ?? lost[0];
    if (!pin) continue;
    const state = view.get("node", pin.nodeId) ? "is down" : "was removed";
    return (
      `node ${pin.hostname || pin.nodeId}, which has volume ${pin.source}, ${state}, so nothing was restored; ` +
      `to restore on another node, run 'skein service release --hold ${pin.serviceName}.${pin.slot}' and then the job`
    );
  }
  return undefined;
}

/** `skein job stop` also ends a restore whose task has completed, until the service is stopped for it. */
function isRunStopping({ serviceId, kind }: VolumeMove, view: Reader): boolean {
  const service = view.get("service", serviceId);
  return kind === REPLACE && service !== undefined && recordOf(service)?.state === JobRun_State.STOPPING;
}

/** Why a job's record must be aborted. */
export function jobFailure(move: VolumeMove, view: Reader): string | undefined {
  const task = view.get("task", move.jobTaskId);
  const lost = task && lostRestore(task, view);
  if (lost) return lost;
  if (move.phase === VolumeMove_Phase.COPYING && isRunStopping(move, view)) return "the job was stopped";
  if (task && stateOf(task) === TaskState.COMPLETE) return undefined;
  const availability = view.get("node", move.targetNodeId)?.spec?.availability ?? NodeSpec_Availability.ACTIVE;
  // The service would stay stopped until the timeout, for a job that the node does not accept.
  if (task?.nodeId === "" && availability !== NodeSpec_Availability.ACTIVE) {
    return `node ${move.targetName} was paused or drained before the job started`;
  }
  // The restore job has already written its data, so the job may be removed without affecting the restore.
  if (move.kind === REPLACE && move.phase !== VolumeMove_Phase.COPYING) return undefined;
  return task && isDesiredRunning(task) && !isOver(task)
    ? undefined
    : (task && exitReason(task)) || "the job was stopped";
}

/** Describes an unpinned service that uses the volumes, if any. It could not be stopped and started again safely. */
export function unmanagedUser(move: VolumeMove, view: Reader): string | undefined {
  for (const task of usersOf(move, view).filter((user) => isDesiredRunning(user) && !isAccessTask(user))) {
    const service = view.get("service", task.serviceId);
    if (!service || stays(service)) continue;
    return `service ${task.serviceAnnotations?.name} also uses the volume, and is not pinned`;
  }
  return undefined;
}

/** Why the job cannot run, according to the node's survey of the volumes. For a restore, they need not exist. */
export function surveyObstacle(move: VolumeMove, { volumes }: NodeSurvey): string | undefined {
  for (const { name, state, users, obstacles } of volumes) {
    const other = users.find(({ taskId, isRunning }) => taskId === "" && isRunning);
    if (other) return `container ${other.container.slice(0, 12)} on ${move.targetName} also uses volume ${name}`;
    if (move.kind === STOP && state !== "present") return `volume ${name} is missing on ${move.targetName}`;
    if (move.kind === REPLACE && obstacles[0]) return `volume ${name} cannot be replaced: ${obstacles[0]}`;
  }
  return undefined;
}

/** Whether a restore's volumes are still pinned to its node, or held. */
export const isStillPinned = (move: VolumeMove, view: Reader): boolean =>
  move.volumes.every((volume) =>
    pinRecordOf(volume, view).pins.some((pin) => isHeldPin(pin) || pin.nodeId === move.targetNodeId),
  );

/** Shows an abort as the failure of its job, even if that has completed: a restore that was not applied has failed. */
export function failJob(
  tx: Transaction,
  { jobTaskId }: Pick<VolumeMove, "jobTaskId">,
  reason: string,
  wall: number,
): void {
  const task = tx.get("task", jobTaskId);
  if (!task?.status) return;
  const isFinal = lostRestore(task, tx) !== undefined;
  failOnRequest(tx, { task, reason, isFinal }, inputsOfTask(task, tx, wall), wall);
}

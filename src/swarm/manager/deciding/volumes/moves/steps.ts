/**
 * The state machine of a volume move: derives the steps that are due from the stored record. This module is pure.
 * To "seal" a volume prevents it from being mounted, and an "end" step tells a node to apply the commit or the abort.
 *
 *     COPYING ──> STOPPING ──> FINAL ──> COMMITTED: end on the target, then on the source
 *        └───────────┴───────────┴─────> ABORTED:   end on both
 *
 * The source is sealed before the final copy pass, and the target's copy cannot be mounted before its `end`. A node is
 * sent an outcome only once that is stored, so at most one copy can be mounted, whatever fails.
 */
import { type Task, type VolumeMove, VolumeMove_Kind, VolumeMove_Phase } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { formatSeconds } from "../../../../../base/time/duration.ts";
import type { Reader } from "../../../../store/memory.ts";
import { explicitTimeoutMs } from "../../../../volumes/access.ts";
import { isGone } from "../../../../volumes/copies.ts";
import { timestampMs } from "../../../common/defaults.ts";
import { exitReason, isLost, isOnNode, isOver, isRefused, stateOf, byAge, createdAt } from "../../../common/tasks.ts";
import { awaitedNode } from "../copies/awaited.ts";
import { stays } from "../../records/pinned.ts";
import { jobFailure } from "./access.ts";
import {
  blockingJobName,
  hasJob,
  isJobTask,
  isMove,
  isReinstate,
  type MoveRole,
  nodeIdOf,
  slotKey,
  usersOf,
} from "../../records/move.ts";

const { COPYING, STOPPING, FINAL, COMMITTED, ABORTED, RECOVERING } = VolumeMove_Phase;
const { STOP, REPLACE } = VolumeMove_Kind;

/** A scheduler error counts only after this long, because at first the task still shows the hold's message. */
const REFUSAL_MS = 10_000;
const START_MS = 600_000;

export type MoveStep =
  | { readonly do: "prepare" | "copy" | "check and stop" | "seal" | "recover" }
  /** For a job with `skein.volume.access=stopped`: lets the job run, or records that it has completed. */
  | { readonly do: "admit" | "complete" }
  | { readonly do: "abort"; readonly reason: string }
  /** Records the job for which a restore waits, or "" when that wait is over. */
  | { readonly do: "show wait"; readonly awaitedJob: string }
  /** `skip end` is for a node that is gone, or has nothing to end. */
  | { readonly do: "end" | "skip end"; readonly role: MoveRole }
  | { readonly do: "resume"; readonly error: string };

export interface MoveInputs {
  readonly view: Reader;
  /** Milliseconds since the stored time `stamp` or, without one, since this was first asked about `what`. */
  readonly elapsed: (what: string, stamp?: number) => number;
}

export function stepsOf(move: VolumeMove, inputs: MoveInputs): MoveStep[] {
  const { view } = inputs;
  if (move.phase === RECOVERING) {
    if (!isGone(view.get("node", move.targetNodeId))) return awaitedNode(view) ? [] : [{ do: "recover" }];
    return [{ do: "abort", reason: `node ${move.targetName} was removed` }];
  }
  if (move.phase === COMMITTED || move.phase === ABORTED) return [...ends(move, view), ...resumption(move, inputs)];
  if (isReinstate(move)) return reinstateSteps(move, inputs);
  const reason = reasonToAbort(move, inputs);
  if (reason) return [{ do: "abort", reason }];
  const users = usersOf(move, view);
  const job = view.get("task", move.jobTaskId);
  const hasJobCompleted = job !== undefined && stateOf(job) === TaskState.COMPLETE;
  switch (move.phase) {
    case COPYING:
      if (move.pass === 0) return [{ do: "prepare" }];
      if (isMove(move) && move.precopyMs.length < move.pass) return [{ do: "copy" }];
      if (move.kind === REPLACE) return hasJobCompleted ? stagedRestoreSteps(move, job, inputs) : [];
      return users.some((task) => isJobTask(task, view)) ? [] : [{ do: "check and stop" }];
    case STOPPING:
      return users.length > 0 ? [] : [{ do: move.kind === STOP ? "admit" : "seal" }];
    case FINAL:
      if (isMove(move)) return [{ do: "copy" }];
      return hasJobCompleted ? [{ do: "complete" }] : [];
    default:
      return [];
  }
}

/** A restore whose job has filled the staging directories waits for the other jobs that use the volumes. */
function stagedRestoreSteps(move: VolumeMove, job: Task, { view, elapsed }: MoveInputs): MoveStep[] {
  const awaitedJob = blockingJobName(move, view);
  if (awaitedJob !== move.awaitedJob) return [{ do: "show wait", awaitedJob }];
  if (awaitedJob === "") return [{ do: "check and stop" }];
  const timeoutMs = explicitTimeoutMs(job);
  if (timeoutMs === undefined || elapsed("other job", timestampMs(job.status?.appliedAt)) < timeoutMs) return [];
  const limit = `the skein.volume.timeout of ${formatSeconds(move.maxDowntimeMs)}`;
  return [{ do: "abort", reason: `job ${awaitedJob} still used the volume after ${limit}, so nothing was restored` }];
}

/** The restore of an old copy, up to its commit. */
function reinstateSteps(move: VolumeMove, { view, elapsed }: MoveInputs): MoveStep[] {
  if (isLost(view.get("node", move.targetNodeId))) return [{ do: "abort", reason: `node ${move.targetName} is down` }];
  if (move.pass === 0) return [{ do: "prepare" }];
  const users = usersOf(move, view);
  if (move.phase === COPYING) return users.some((task) => isJobTask(task, view)) ? [] : [{ do: "check and stop" }];
  if (users.length === 0 || isLost(view.get("node", move.sourceNodeId))) return [{ do: "seal" }];
  const isOverdue = elapsed("stop", timestampMs(move.stoppedAt)) >= move.maxDowntimeMs;
  return isOverdue ? [{ do: "abort", reason: "the tasks did not stop" }] : [];
}

function reasonToAbort(move: VolumeMove, { view, elapsed }: MoveInputs): string | undefined {
  const reason = isMove(move) ? serviceChange(move, view) : jobFailure(move, view);
  if (reason) return reason;
  if (isLost(view.get("node", move.sourceNodeId))) return `node ${move.sourceName} is down`;
  if (isLost(view.get("node", move.targetNodeId))) return `node ${move.targetName} is down`;
  if (move.stoppedAt && elapsed("stop", timestampMs(move.stoppedAt)) >= move.maxDowntimeMs) {
    const what =
      move.phase === STOPPING ? "the tasks did not stop" : `the ${isMove(move) ? "final pass" : "job"} did not end`;
    const limit = isMove(move) ? "the maximum downtime" : "the skein.volume.timeout";
    return `${what} within ${limit} of ${formatSeconds(move.maxDowntimeMs)}`;
  }
  return undefined;
}

function serviceChange(move: VolumeMove, view: Reader): string | undefined {
  const service = view.get("service", move.serviceId);
  if (!service) return `service ${move.serviceName} was removed`;
  return stays(service) ? undefined : `service ${move.serviceName} is no longer pinned`;
}

/**
 * The steps that send the outcome to the nodes. After a commit the target goes first, so that the source stays sealed,
 * and shows that the move is open, until the target has the volume.
 */
function ends(move: VolumeMove, view: Reader): MoveStep[] {
  const job = view.get("task", move.jobTaskId);
  if (job && isOnNode(job) && !isGone(view.get("node", job.nodeId))) return [];
  const roles: MoveRole[] = move.targetEnded ? [] : ["target"];
  if (!move.sourceEnded && (move.targetEnded || move.phase === ABORTED)) roles.push("source");
  return roles.map((role) => ({
    do: move.kind !== STOP && !isGone(view.get("node", nodeIdOf(move, role))) ? "end" : "skip end",
    role,
  }));
}

/** Records when the stopped slots run again, or why they do not. */
function resumption(move: VolumeMove, inputs: MoveInputs): MoveStep[] {
  if (move.resumedAt) return [];
  const isCommitted = move.phase === COMMITTED;
  if (hasJob(move) || (!isCommitted && !move.stoppedAt)) return [{ do: "resume", error: "" }];
  if (isLost(inputs.view.get("node", nodeIdOf(move, isCommitted ? "target" : "source")))) {
    return [{ do: "resume", error: `node ${isCommitted ? move.targetName : move.sourceName} is down` }];
  }
  if (!(isCommitted ? move.targetEnded : move.sourceEnded)) return [];
  const results = move.stoppedSlots.map((key) => startResult(move, key, inputs));
  const error = results.find((result) => result);
  return error || results.every((result) => result === "") ? [{ do: "resume", error: error ?? "" }] : [];
}

/** Returns "" if the slot runs, is stopped or is gone, the error if it has failed to start, and undefined while it is starting. */
function startResult(move: VolumeMove, key: string, { view, elapsed }: MoveInputs): string | undefined {
  const [serviceId = ""] = key.split(".");
  const tasks = view
    .tasksOfService(serviceId)
    .filter((task) => slotKey(task) === key && task.desiredState < TaskState.REMOVE);
  const last = tasks.sort(byAge).at(-1);
  if (!last || [TaskState.RUNNING, TaskState.COMPLETE].includes(stateOf(last))) return "";
  if (view.get("service", serviceId)?.stopped) return "";
  const name = `${last.serviceAnnotations?.name}.${last.slot}`;
  const ended = tasks.findLast(isOver);
  const isNew = ended && (ended.nodeId === move.targetNodeId || createdAt(ended) >= timestampMs(move.stoppedAt));
  if (isNew && exitReason(ended)) return `${name}: ${exitReason(ended)}`;
  const waited = elapsed("start");
  if (isRefused(last) && waited >= REFUSAL_MS) return `${name}: ${last.status?.err}`;
  return waited >= START_MS ? `${name} is not running after ${START_MS / 60_000} minutes` : undefined;
}

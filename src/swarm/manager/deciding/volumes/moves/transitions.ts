/**
 * The state changes of a volume move's record. The leader's loop applies them through `advance`, which first checks
 * that the stored record is still in the expected phase.
 */
import { create } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { type VolumeMove, VolumeMove_Phase, VolumeMoveSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { sameList } from "../../../../../base/collections/list.ts";
import { conflict, notFound } from "../../../../../base/errors.ts";
import { formatSeconds } from "../../../../../base/time/duration.ts";
import { nameOf, nodeNameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import type { Transaction } from "../../../../store/transaction.ts";
import { isGone } from "../../../../volumes/copies.ts";
import { refusalText } from "../../../../volumes/move-status.ts";
import type { PassStatus, UnfinishedTransfer } from "../../../../volumes/transfers.ts";
import { allPins } from "../../records/volume.ts";
import { evict } from "../evict.ts";
import { isDesiredRunning, isOnNode } from "../../../common/tasks.ts";
import { failJob, isStillPinned, unmanagedUser } from "./access.ts";
import { committed, committedEarlier } from "./commit.ts";
import { planVolumeMove } from "./plan.ts";
import {
  allMoves,
  hasEnded,
  hasJob,
  isJobTask,
  isMove,
  isReinstate,
  isUnderWay,
  slotKey,
  usersOf,
  writeMove,
} from "../../records/move.ts";
import { reinstatedTasks, reinstateObstacle } from "./reinstate.ts";

const { STOPPING, FINAL, COMMITTED, ABORTED, RECOVERING } = VolumeMove_Phase;

/** The limit of open forgotten moves for each node that reports them. Further ones are stored once these have ended. */
const MAX_REPORTED_MOVES = 16;
const MAX_PRECOPIES = 3;
/** After a pass that is this short, another would not shorten the downtime. */
const SHORT_PASS_MS = 2_000;

/** Stores a move that an operator has requested. The checks are repeated, since the store may have changed. */
export function beginMove(tx: Transaction, request: VolumeMove, wall: number): void {
  const { id, serviceId, slot, targetNodeId, maxDowntimeMs, verifyFull, totalBytes, discardNested } = request;
  const { refusals, sourceNodeId, volumes } = planVolumeMove(request, tx);
  if (refusals.length > 0) throw conflict(refusalText(refusals));
  const move = create(VolumeMoveSchema, {
    id,
    serviceId,
    slot,
    targetNodeId,
    maxDowntimeMs,
    verifyFull,
    totalBytes,

    discardNested,
    sourceNodeId,
    volumes: [...volumes],
    serviceName: nameOf(tx.get("service", serviceId) ?? {}),
    sourceName: nodeNameOf(tx.get("node", sourceNodeId)),
    targetName: nodeNameOf(tx.get("node", targetNodeId)),
    startedAt: timestampFromMs(wall),
  });
  if (volumes.length > 0) {
    writeMove(tx, move);
    return;
  }
  // The slot has only directories that are not copied, so the nodes have nothing to do.
  const tasks = tx.tasksOfService(serviceId).filter((task) => task.slot === slot && isDesiredRunning(task));
  const ended = { sourceEnded: true, targetEnded: true, stoppedAt: move.startedAt };
  writeMove(tx, { ...committed(tx, move), ...ended, stoppedSlots: [...new Set(tasks.map(slotKey))] });
  for (const task of tasks.filter(isOnNode)) evict(tx, task, "volume move", wall);
}

export const CANCELLED = "cancelled";

export function cancelVolumeMove(tx: Transaction, id: string): void {
  const move = allMoves(tx).find((record) => record.id === id && !hasJob(record));
  if (!move) throw notFound(`move ${id} not found`);
  if (isUnderWay(move)) writeMove(tx, aborted(move, CANCELLED));
  else if (move.phase === COMMITTED) {
    throw conflict(`the move to ${move.targetName} is committed, and can only be undone by a move back`);
  } else if (move.phase === RECOVERING) {
    throw conflict(`only ${move.targetName} knows whether the move was committed: start that node, or remove it`);
  }
}

/** Applies `change` unless the move has left the phase or the pass in which the step was planned. */
export function advance(
  tx: Transaction,
  seen: VolumeMove,
  wall: number,
  change: (move: VolumeMove) => VolumeMove,
): void {
  const move = allMoves(tx).find(({ id }) => id === seen.id);
  if (move?.phase !== seen.phase || move.pass !== seen.pass) return;
  const next = change(move);
  // Repeat this in every step after the abort, because a job on a disconnected node may report its completion late.
  if (next.phase === ABORTED) failJob(tx, move, next.error, wall);
  if (next !== move) writeMove(tx, next);
}

export const aborted = (move: VolumeMove, error: string): VolumeMove => ({ ...move, phase: ABORTED, error });

export const nextPass = (move: VolumeMove): VolumeMove => ({ ...move, pass: move.pass + 1, passBytes: 0n, passMs: 0n });

/** Enters the FINAL phase. Call this once no task uses the volumes. */
export const toFinal = (move: VolumeMove): VolumeMove => ({ ...nextPass(move), phase: FINAL });

/** The record after its volumes are sealed: a move begins its final copy pass, and a restore is committed. */
export const sealed = (move: VolumeMove, tx: Transaction): VolumeMove =>
  isMove(move) ? toFinal(move) : commitIfValid(tx, move);

function commitIfValid(tx: Transaction, move: VolumeMove): VolumeMove {
  const { obstacle } = replan(move, tx);
  return obstacle ? aborted(move, obstacle) : committed(tx, move);
}

export function afterPass(tx: Transaction, before: VolumeMove, status: PassStatus): VolumeMove {
  const move = { ...before, passBytes: BigInt(Math.round(status.bytes)), passMs: BigInt(Math.round(status.elapsedMs)) };
  if (status.state === "running") return move;
  if (status.state === "failed") return aborted(move, status.error || "failed to copy");
  if (move.phase === FINAL) return commitIfValid(tx, move);
  const done = { ...move, precopyMs: [...move.precopyMs.slice(0, move.pass - 1), move.passMs] };
  const isTooLong = move.passMs > move.maxDowntimeMs;
  const isShrinking = move.passMs * 2n < (move.precopyMs[move.pass - 2] ?? Number.POSITIVE_INFINITY);
  if (move.pass < MAX_PRECOPIES && (isTooLong || (move.passMs > SHORT_PASS_MS && isShrinking))) return nextPass(done);
  if (!isTooLong) return done;
  const limit = formatSeconds(move.maxDowntimeMs);
  return aborted(done, `the expected downtime of ${formatSeconds(move.passMs)} exceeds the maximum of ${limit}`);
}

/** Checks the move again, because the services and nodes may have changed during the copy. */
function replan(move: VolumeMove, view: Reader) {
  if (isReinstate(move)) return { restarts: reinstatedTasks(move, view), obstacle: reinstateObstacle(move, view) };
  if (!isMove(move)) {
    return {
      restarts: [],
      obstacle: isStillPinned(move, view) ? unmanagedUser(move, view) : "the volume was released",
    };
  }
  if (!view.get("service", move.serviceId))
    return { restarts: [], obstacle: `service ${move.serviceName} was removed` };
  const { refusals, restarts, sourceNodeId, volumes } = planVolumeMove(move, view);
  const isSame = sourceNodeId === move.sourceNodeId && sameList(volumes, move.volumes);
  return { restarts, obstacle: refusals[0]?.reason ?? (isSame ? undefined : "the slot's volumes have changed") };
}

/** Stops the volumes' users. Their replacements are pending until the hold ends. */
export function stopped(tx: Transaction, move: VolumeMove, wall: number): VolumeMove {
  const { obstacle, restarts } = replan(move, tx);
  if (obstacle) return aborted(move, obstacle);
  const users = usersOf(move, tx).filter(isDesiredRunning);
  if (users.some((task) => isJobTask(task, tx))) return move;
  for (const task of users) evict(tx, task, "volume move", wall);
  const stoppedSlots = [...new Set([...restarts, ...users].map(slotKey))];
  return { ...move, phase: STOPPING, stoppedSlots, stoppedAt: timestampFromMs(wall) };
}

/** Resolves a RECOVERING move with the `outcome` that its target has reported. */
export function recovered(tx: Transaction, move: VolumeMove, outcome: "aborted" | "committed"): VolumeMove {
  const decided =
    outcome === "committed"
      ? committedEarlier(tx, move)
      : aborted(move, "the swarm was restored from a backup or recreated");
  return { ...decided, targetEnded: true };
}

/**
 * Stores a move that a node knows and the store does not. A target that is not in the store may have joined after the
 * backup, and have newer data: a source that is sealed then keeps its own only as an old copy.
 */
export function adopt(tx: Transaction, nodeId: string, found: UnfinishedTransfer, isSealed: boolean, wall: number) {
  if (allMoves(tx).some(({ id }) => id === found.id)) return;
  const open = allMoves(tx).filter((move) => move.reportedBy === nodeId && !hasEnded(move));
  if (open.length >= MAX_REPORTED_MOVES)
    throw conflict(`the node has ${open.length} forgotten moves that have not ended`);
  const [sourceNodeId, targetNodeId] =
    found.role === "source" ? [nodeId, found.peerNodeId] : [found.peerNodeId, nodeId];
  const nameOfNode = (id: string) => nodeNameOf(tx.get("node", id)) || id;
  const move = create(VolumeMoveSchema, {
    id: found.id,
    phase: RECOVERING,
    reportedBy: nodeId,
    namesForeignVolumes: allPins(tx).some((pin) => pin.nodeId !== nodeId && found.volumes.includes(pin.source)),
    sourceNodeId,
    targetNodeId,
    volumes: [...found.volumes],
    sourceName: nameOfNode(sourceNodeId),
    targetName: nameOfNode(targetNodeId),
    startedAt: timestampFromMs(wall),
    ...(isSealed && { stoppedAt: timestampFromMs(wall) }),
  });
  writeMove(
    tx,
    isSealed && targetNodeId !== "" && isGone(tx.get("node", targetNodeId)) ? committedEarlier(tx, move) : move,
  );
}

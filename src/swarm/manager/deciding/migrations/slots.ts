/**
 * Infers the slots' records from the tasks, as Docker and 0.7 did in every plan. This module is pure.
 *
 * While a leader of 0.7 can take over, each term begins with that inference and keeps the records in its memory. The
 * tasks keep all that such a leader reads, so it can continue any replacement. The migration then stores the records.
 */
import { create } from "@bufbuild/protobuf";
import {
  type Replacement,
  Replacement_Cause,
  ReplacementSchema,
  type Service,
  type SlotRecord,
  type Task,
} from "#proto/docker/swarmkit/objects_pb.js";
import { isDesiredRunning, createdAt, stateOf, byAge, hasBegunMove, isJob, isOver } from "../../common/tasks.ts";
import { isOfVersion } from "../plan/tasks/task.ts";
import { timestampMs } from "../../common/defaults.ts";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { type OrchestratorInputs, stateSince } from "../plan/inputs.ts";
import { emptySlotRecord, lastHolder, placeKey, isEmptySlotRecord } from "../records/slot.ts";
import { isRestartOf } from "../plan/slots/starts.ts";
import type { Reader } from "../../../store/memory.ts";
import { storedInputs } from "../volumes/slot-volumes.ts";
import { isUpdateUnderWay } from "../records/update-status.ts";
import { readSlots } from "../plan/slots/scaling.ts";
import type { Slot } from "../plan/slots/slot.ts";
import { UpdateRun } from "../plan/updates/update-run.ts";
import { isOnTrial } from "../records/rollout.ts";
import { isInBatch } from "../plan/rollouts/batch.ts";
import { turnTransitions, turnChanged } from "../records/turn.ts";
import { isMigrated } from "../../../specs/schema-version.ts";
import { versionOf } from "../../../store/objects.ts";
import type { MigrationWrite } from "./types.ts";

/** The task that an earlier leader created for this update. Failures that it handled are left to the restart policy. */
function begunTask(history: readonly Task[], service: Service): Task | undefined {
  const task = history.findLast((other) => isDesiredRunning(other) && isOfVersion(service, other));
  if (!task || createdAt(task) < timestampMs(service.updateStatus?.startedAt) || task.crashes) return undefined;
  // An additional replica that cannot be scheduled does not block the update.
  return (task.displaces ?? history.length > 1) || stateOf(task) >= TaskState.ASSIGNED ? task : undefined;
}

/** The newest task is the successor of an older one that should still run, also if it has exited. */
function inferredReplacement(history: readonly Task[]): Replacement | undefined {
  const desired = history.filter(isDesiredRunning);
  const successor = desired.length > 1 ? desired.at(-1) : lastHolder(history);
  const older = desired.filter((task) => task !== successor);
  const current =
    older.find(hasBegunMove) ??
    older.find((task) => stateOf(task) === TaskState.RUNNING) ??
    older.find((task) => !isOver(task)) ??
    older[0];
  if (!current || !successor) return undefined;
  const { UPDATE, MOVE, FAILOVER } = Replacement_Cause;
  const cause = successor.failoverOf === current.id ? FAILOVER : hasBegunMove(current) ? MOVE : UPDATE;
  return create(ReplacementSchema, { currentId: current.id, successorId: successor.id, cause });
}

function inferredRecord(key: string, history: readonly Task[], world: OrchestratorInputs): SlotRecord {
  const record = emptySlotRecord(world.service.id, key);
  if (!isJob(world.service)) record.replacement = inferredReplacement(history);
  const last = lastHolder(history);
  if (last && !isDesiredRunning(last) && last.desiredState < TaskState.REMOVE) record.last = last;
  for (const [at, task] of history.entries()) {
    const before = history.slice(0, at).findLast((other) => !isDesiredRunning(other));
    if (!before?.nodeId || !isRestartOf(before, task, world)) continue;
    record.restarts[task.id] = before.nodeId;
    if (before.specVersion?.index !== task.specVersion?.index) record.otherVersions[task.id] = before;
  }
  return record;
}

const withRecords = (view: Reader, recordsOf: (serviceId: string) => Map<string, SlotRecord>): Reader => ({
  get: (kind, id) => (kind === "slot" ? (recordsOf(id.split(".")[0] ?? "").get(id) as never) : view.get(kind, id)),
  all: (kind) => view.all(kind),
  byName: (kind, name) => view.byName(kind, name),
  tasksOfService: (id) => view.tasksOfService(id),
  tasksOfNode: (id) => view.tasksOfNode(id),
  pinRecordsOfService: (name) => view.pinRecordsOfService(name),
  slotsOfService: (id) => [...recordsOf(id).values()],
});

/** The service's records by their IDs, and the update that is under way. */
function inferred(service: Service, view: Reader, wall: number) {
  const tasks = view.tasksOfService(service.id).toSorted(byAge);
  const histories = Map.groupBy(tasks, (task) => placeKey(task, service));
  const inputs = storedInputs(service, view, wall);
  const all = [...histories].map(([key, history]) => inferredRecord(key, history, inputs));
  const records = new Map(all.filter((record) => !isEmptySlotRecord(record)).map((record) => [record.id, record]));
  if (isJob(service) || service.startHold !== "" || !isUpdateUnderWay(service)) return { records, update: undefined };

  const world = storedInputs(
    service,
    withRecords(view, (id) => (id === service.id ? records : new Map())),
    wall,
  );
  const slots = readSlots(world);
  const taskIn = ({ key }: Slot) => begunTask(histories.get(key) ?? [], service);
  const run = UpdateRun.begin(slots, world, (slot) => taskIn(slot) !== undefined);
  for (const slot of slots) {
    const task = taskIn(slot);
    if (!task) continue;
    run.beginTurn(task, isOnTrial(world) && !isInBatch(slot, world));
    if (stateOf(task) === TaskState.RUNNING) run.change(slot.key, turnTransitions.running(stateSince(task, world)));
  }
  for (const [key, change] of run.changes) {
    const empty = emptySlotRecord(service.id, key);
    records.set(empty.id, turnChanged(run.progress.id, change)(records.get(empty.id) ?? empty, view));
  }
  return { records, update: run.progress };
}

/** The view with the records that the leader has, for a manager that only follows it. */
export function withSlotRecords(view: Reader, wall: number): Reader {
  if (isMigrated(view, "slots")) return view;
  const known = new Map<string, Map<string, SlotRecord>>();
  const recordsOf = (id: string) => {
    const service = view.get("service", id);
    return service ? inferred(service, view, wall).records : new Map<string, SlotRecord>();
  };
  return withRecords(view, (id) => known.getOrInsertComputed(id, recordsOf));
}

const isInMemoryOnly = (record: SlotRecord): boolean => versionOf(record) === 0n;

/** The records that a term must not begin with, because another leader may have changed their slots. */
export function* staleSlots(view: Reader): Iterable<MigrationWrite> {
  const isStored = isMigrated(view, "slots");
  for (const record of view.all("slot"))
    if (!isStored || isInMemoryOnly(record)) yield { kind: "slot", remove: record.id };
}

export function* inferredSlots(view: Reader, wall: number): Iterable<MigrationWrite> {
  for (const service of isMigrated(view, "slots") ? [] : view.all("service")) {
    const { records, update } = inferred(service, view, wall);
    for (const record of records.values()) yield { kind: "slot", put: record };
    const { rollout } = service;
    if (rollout && (update || rollout.update))
      yield { kind: "service", put: { ...service, rollout: { ...rollout, update } } };
  }
}

export function* unstoredSlots(view: Reader): Iterable<MigrationWrite> {
  for (const record of view.all("slot")) if (isInMemoryOnly(record)) yield { kind: "slot", put: record };
}

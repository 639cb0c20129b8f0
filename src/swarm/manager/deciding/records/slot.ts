/**
 * A slot's stored record, and the tasks that decisions may read. This module is pure.
 *
 * A task is *finished* once it is neither desired to run nor on a node. It is then only for display, because the record
 * has what the slot still needs of it:
 *
 *     event                                `replacement`    `last`       `restarts`
 *     a task is created                    none             none         gains it, if it restarts one that has exited
 *       beside the current one             both, and why
 *     a task is stopped                    none             that task
 *       for its successor, or as one                        unchanged
 *       as a successor that is not retried unchanged        that task
 *       with its slot                                       none
 *     that task reports its end                             that report
 *     that task is deleted as orphaned                      none
 *
 * `turn.ts` has the record's part in an update.
 */
import { create, equals } from "@bufbuild/protobuf";
import {
  type Replacement,
  Replacement_Cause,
  type Service,
  type SlotRecord,
  SlotRecordSchema,
  type Task,
} from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState, UpdateConfig_UpdateOrder } from "#proto/docker/swarmkit/types_pb.js";
import { memoize } from "../../../../base/collections/memo.ts";
import type { Reader } from "../../../store/memory.ts";
import type { Transaction } from "../../../store/transaction.ts";
import { isStateful } from "../../../volumes/storage.ts";
import { byAge, isDesiredRunning, isGlobal, isOnNode, isOver, isRefused, slotOf } from "../../common/tasks.ts";
import { stays } from "./pinned.ts";

/** Identifies a slot within its service. Unlike `slotOf`, it also suits a job, whose slots count from 0. */
export const placeKey = ({ slot, nodeId }: Pick<Task, "slot" | "nodeId">, service: Service): string =>
  isGlobal(service) ? nodeId : String(slot);

export const emptySlotRecord = (serviceId: string, key: string): SlotRecord =>
  create(SlotRecordSchema, { id: `${serviceId}.${key}`, serviceId, key });

export const slotRecordOf = (serviceId: string, key: string, view: Reader): SlotRecord | undefined =>
  view.get("slot", `${serviceId}.${key}`);

/** The replacement that began in the task's slot while it was the current task. */
export function replacementOf(task: Task, view: Reader): Replacement | undefined {
  const replacement = slotRecordOf(task.serviceId, slotOf(task), view)?.replacement;
  return replacement?.currentId === task.id ? replacement : undefined;
}

/** Whether a failover's successor is starting, or can only wait for the node of a pinned task. */
export function hasFailedOver(task: Task, view: Reader): boolean {
  const { cause, successorId = "" } = replacementOf(task, view) ?? {};
  const successor = cause === Replacement_Cause.FAILOVER && view.get("task", successorId);
  if (!successor) return false;
  const service = view.get("service", task.serviceId);
  return successor.desiredState === TaskState.RUNNING || Boolean(service && stays(service) && isRefused(successor));
}

export const isFinishedTask = (task: Task): boolean => !isDesiredRunning(task) && !isOnNode(task);

/** Only a finished task is deleted, even if the record has not seen its last report. */
const asEnded = memoize(
  (task: Task): Task =>
    task.status && isOnNode(task) ? { ...task, status: { ...task.status, state: TaskState.SHUTDOWN } } : task,
);

/** The service's stored tasks, and those slots' last tasks that have been deleted. */
export function tasksWithLast(serviceId: string, view: Reader): Task[] {
  const deleted = view
    .slotsOfService(serviceId)
    .flatMap(({ last }) => (last && !view.get("task", last.id) ? asEnded(last) : []));
  return view.tasksOfService(serviceId).concat(deleted);
}

/** Each slot's unfinished tasks and its last one, oldest first, by the slot's key. */
export function slotTasks(service: Service, view: Reader): Map<string, Task[]> {
  const last = new Set(view.slotsOfService(service.id).map((record) => record.last?.id));
  const tasks = tasksWithLast(service.id, view).filter((task) => !isFinishedTask(task) || last.has(task.id));
  const slots = Map.groupBy(tasks, (task) => placeKey(task, service));
  for (const slot of slots.values()) if (slot.length > 1) slot.sort(byAge);
  return slots;
}

/** A successor that was given up leaves the slot as it was, unless it is the reason why the slot gets no other. */
const holdsSlot = (task: Task): boolean => !task.neverHeldSlot || task.noRetry;

/** The newest task that has held the slot, or was about to. */
export const lastHolder = (oldestFirst: readonly Task[]): Task | undefined => oldestFirst.findLast(holdsSlot);

/** `view` has the writes to the slot's tasks that accompany the change. */
export type SlotChange = (record: SlotRecord, view: Reader) => SlotRecord;

export const taskStopped =
  (stopped: Task, isRemoved: boolean): SlotChange =>
  (record, view) => {
    const task = view.get("task", stopped.id) ?? stopped;
    const { last } = record;
    if (last && last.id !== task.id && byAge(task, last) < 0) return record;
    return holdsSlot(task) ? { ...record, last: isRemoved ? undefined : task } : record;
  };

/** Stopping either of its tasks ends a replacement. */
export const replacementEnded =
  ({ id }: Task): SlotChange =>
  (record) =>
    [record.replacement?.currentId, record.replacement?.successorId].includes(id)
      ? { ...record, replacement: undefined }
      : record;

export const lastTaskEnded =
  (task: Task): SlotChange =>
  (record) =>
    record.last?.id === task.id && isOver(task) ? { ...record, last: task } : record;

export const lastTaskForgotten =
  ({ id }: Task): SlotChange =>
  (record) =>
    record.last?.id === id ? { ...record, last: undefined } : record;

/** `exited` is the task that this one restarts. */
export const taskCreated =
  ({ id, specVersion }: Task, exited: Task | undefined, replacement?: Replacement): SlotChange =>
  (record, view) => {
    const waiting = <T>(byTask: Record<string, T>) =>
      Object.fromEntries(
        Object.entries(byTask).filter(([taskId]) => view.get("task", taskId)?.desiredState === TaskState.READY),
      );
    const next = { ...record, restarts: waiting(record.restarts), otherVersions: waiting(record.otherVersions) };
    if (exited?.nodeId) next.restarts[id] = exited.nodeId;
    if (exited?.nodeId && exited.specVersion?.index !== specVersion?.index) next.otherVersions[id] = exited;
    return { ...next, last: undefined, replacement };
  };

export const slotEnded: SlotChange = ({ serviceId, key, meta }) => ({ ...emptySlotRecord(serviceId, key), meta });

export const isEmptySlotRecord = ({ last, restarts, turn, replacement }: SlotRecord): boolean =>
  !last && !turn && !replacement && Object.keys(restarts).length === 0;

/** Applies the changes in one write, or in none if they cancel each other out. */
export function changeSlot(tx: Transaction, serviceId: string, key: string, changes: readonly SlotChange[]): void {
  if (changes.length === 0) return;
  const stored = slotRecordOf(serviceId, key, tx);
  const record = changes.reduce((before, change) => change(before, tx), stored ?? emptySlotRecord(serviceId, key));
  if (isEmptySlotRecord(record)) {
    if (stored) tx.remove("slot", stored.id);
  } else if (!stored) tx.create("slot", record);
  else if (!equals(SlotRecordSchema, stored, record)) tx.update("slot", record);
}

/** Whether a drain or rebalance starts the replacement first. Stateful tasks may overlap only in an update. */
export const movesStartFirst = ({ spec }: Service, task: Task): boolean =>
  spec?.update?.order === UpdateConfig_UpdateOrder.START_FIRST && !isStateful(task);

/** A shut-down copy of a task, for forecasts and for new history entries. Never write it over a stored task. */
export const asShutDown = (task: Task): Task => ({ ...task, desiredState: TaskState.SHUTDOWN });

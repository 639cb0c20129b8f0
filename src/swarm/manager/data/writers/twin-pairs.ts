/**
 * Records which services are twins, so that a later change of either does not put two writers on one volume. Twins take
 * turns unless they already run in parallel; `writers.ts` enforces that. The pairs are in the cluster object, because a
 * write to the other service would fail a deploy that is about to update it.
 */
import { create, equals } from "@bufbuild/protobuf";
import { type Service, type Task, type TwinPair, TwinPairSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import type { Logger } from "../../../../base/log.ts";
import type { Clock } from "../../../../base/time/clock.ts";
import type { Reader } from "../../../store/memory.ts";
import type { ObjectStore } from "../../../store/store.ts";
import type { Transaction } from "../../../store/transaction.ts";
import { ReconcileLoop } from "../../loop.ts";
import { rolloutOf } from "../../orchestrator/rollouts/record.ts";
import { isUpdateUnderWay } from "../../orchestrator/updates/update-status.ts";
import { isOnNode, stateOf } from "../../tasks.ts";
import { isScaledToZero } from "../moves/first-restore.ts";
import { allPins, stays } from "../pins/pins.ts";
import {
  allTwinPairs,
  commonMount,
  hasEverStarted,
  isSameWorkload,
  modelTask,
  possibleCommonMounts,
  twinPairOf,
  twinStorage,
  writerInputs,
  writtenStorage,
} from "./writers.ts";

/** A deploy updates its services one at a time, so twins differ in between. They are compared after this time. */
const DEPLOY_MS = 60_000;
const DEBOUNCE_MS = 500;
/** Bounds the cluster object. Half is reserved for twins whose sources have the same name. */
const MAX_PAIRS = 2_000;

function writePairs(tx: Transaction, twinPairs: TwinPair[]): void {
  const [cluster] = tx.all("cluster");
  if (cluster && !isSamePairs(cluster.twinPairs, twinPairs)) tx.update("cluster", { ...cluster, twinPairs });
}

const isSamePairs = (a: readonly TwinPair[], b: readonly TwinPair[]): boolean =>
  a.length === b.length && a.every((pair, at) => b[at] !== undefined && equals(TwinPairSchema, pair, b[at]));

/** What a service runs, or may run without another request: its update may be rolled back. */
const versionsOf = (service: Service, view: Reader): Task[] => [
  modelTask(service),
  ...(isUpdateUnderWay(service) ? [modelTask({ ...service, spec: service.previousSpec })] : []),
  ...view.tasksOfService(service.id).filter(isOnNode),
];

const isInUse = (service: Service, view: Reader): boolean =>
  !isScaledToZero(service) && hasEverStarted(service, writerInputs(view, allPins(view)));

/** Whether a change gives a service storage that `other` writes to, perhaps under another name. */
function gainsStorageOf(other: Task, before: Task | undefined, after: Task): boolean {
  if (before && commonMount(before, other)) return false;
  const had = before ? possibleCommonMounts(before, other) : [];
  return possibleCommonMounts(after, other).some((mount) => !had.includes(mount));
}

/** Whether an update that may still be rolled back has made the service identical to `task`. */
const isBecomingLike = (task: Task, service: Service, view: Reader): boolean =>
  service.previousSpec !== undefined &&
  (isUpdateUnderWay(service) || !rolloutOf(service, view).passed) &&
  isSameWorkload(task, modelTask(service)) &&
  !isSameWorkload(task, modelTask({ ...service, spec: service.previousSpec }));

/** Returns the pair of a changed service and another one, if they have one after the change. */
function pairAfter(before: Service | undefined, after: Service, other: Service, view: Reader): TwinPair | undefined {
  const pair = twinPairOf(allTwinPairs(view), after.id, other.id);
  if (pair?.sideBySide) return pair;
  const old = before && modelTask(before);
  const own = modelTask(after);
  const isTwin = (task: Task) =>
    (old && twinStorage(old, task)) ||
    (possibleCommonMounts(own, task).length > 0 && (isSameWorkload(own, task) || (old && isSameWorkload(old, task))));
  const theirs = pair ? modelTask(other) : versionsOf(other, view).find(isTwin);
  if (!theirs) return undefined;
  const gainsStorage = gainsStorageOf(theirs, old, own);
  const comesLast = { firstId: other.id, secondId: after.id };
  const comesFirst = { firstId: after.id, secondId: other.id };
  const arrives = !before || gainsStorage || isScaledToZero(before);
  if (!pair && !arrives && isInUse(before, view)) {
    // If this change makes the two identical, the deploy has reached both, as below.
    const isSettled = isSameWorkload(own, theirs) && !isSameWorkload(modelTask(before), own);
    if (!isInUse(other, view)) return create(TwinPairSchema, { ...comesFirst, unsettledChanges: isSettled ? 0 : 1 });
    return commonMount(modelTask(before), theirs)
      ? create(TwinPairSchema, { ...comesLast, sideBySide: true })
      : undefined;
  }
  const keepsOrder = pair && !arrives && !isScaledToZero(after);
  const { firstId, secondId } = keepsOrder ? pair : isScaledToZero(other) ? comesFirst : comesLast;
  const earlier = pair?.unsettledChanges ?? 0;
  // A change of the first service alone causes no comparison, or a forgotten copy would start beside a database when
  // that is reconfigured.
  const isReconfigured = old && !isSameWorkload(old, own) && (arrives || secondId === after.id || earlier > 0);
  // The deploy has reached both twins. A comparison after the running one's automatic rollback would end the wait.
  if (pair ? isReconfigured && !gainsStorage && isSameWorkload(own, theirs) : isBecomingLike(own, other, view))
    return create(TwinPairSchema, { firstId, secondId });
  const unsettledChanges = earlier + (!pair || gainsStorage || isReconfigured ? 1 : 0);
  return create(TwinPairSchema, { firstId, secondId, unsettledChanges });
}

/** Call this in the transaction that creates or changes a service. */
export function recordTwins(tx: Transaction, before: Service | undefined, after: Service): void {
  const own = modelTask(after);
  if (writtenStorage(own).length === 0) return;
  const pairs = [...allTwinPairs(tx)];
  for (const other of tx.all("service")) {
    if (other.id === after.id || !(stays(after) || stays(other))) continue;
    const pair = pairAfter(before, after, other, tx);
    if (!pair) continue;
    const stored = twinPairOf(pairs, after.id, other.id);
    if (stored) pairs[pairs.indexOf(stored)] = pair;
    else if (pairs.length < (commonMount(own, modelTask(other)) ? MAX_PAIRS : MAX_PAIRS / 2)) pairs.push(pair);
  }
  writePairs(tx, pairs);
}

/** Brings a pair up to date with its services' tasks. Returns undefined if it has ended. */
function currentPair(pair: TwinPair, isDeployOver: boolean, view: Reader): TwinPair | undefined {
  const first = view.get("service", pair.firstId);
  const second = view.get("service", pair.secondId);
  // The task of a removed service writes until it has stopped.
  if (!first || !second)
    return view.tasksOfService(first ? pair.secondId : pair.firstId).some(isOnNode) ? pair : undefined;
  if (pair.sideBySide) return pair;
  const running = ({ id }: Service) => view.tasksOfService(id).filter((task) => stateOf(task) === TaskState.RUNNING);
  const neighbours = running(second).flatMap((task) =>
    running(first).flatMap((other) => (task.nodeId === other.nodeId ? { task, other } : [])),
  );
  // They were declared safe, one is not pinned, or a leader of an earlier version has placed them.
  if (neighbours.some(({ task, other }) => commonMount(task, other))) {
    return { ...pair, sideBySide: true, unsettledChanges: 0 };
  }
  const own = modelTask(second);
  const theirs = modelTask(first);
  // The node has found that their sources are different directories.
  const areApart = neighbours.some(({ task, other }) => hasSameSources(task, own) && hasSameSources(other, theirs));
  if (areApart && !isUpdateUnderWay(first) && !isUpdateUnderWay(second)) return undefined;
  if (!isDeployOver) return pair;
  if (isSameWorkload(own, theirs)) return { ...pair, unsettledChanges: 0 };
  return versionsOf(first, view).some((task) => isSameWorkload(own, task)) ? pair : undefined;
}

const sourcesOf = (task: Task): string => JSON.stringify(writtenStorage(task).map(({ source }) => source));
const hasSameSources = (task: Task, other: Task): boolean => sourcesOf(task) === sourcesOf(other);

export function watchTwinPairs(store: ObjectStore, clock: Clock, log: Logger): { close(): void } {
  const keyOf = ({ firstId, secondId, unsettledChanges }: TwinPair) => `${firstId} ${secondId} ${unsettledChanges}`;
  /** When each unsettled pair is compared. A new leader starts these periods again. */
  let dueAt = new Map<string, number>();
  const work = async () => {
    const now = clock.steady();
    const unsettled = allTwinPairs(store.view).filter(({ unsettledChanges }) => unsettledChanges > 0);
    dueAt = new Map(unsettled.map(keyOf).map((key) => [key, dueAt.get(key) ?? now + DEPLOY_MS]));
    for (const at of dueAt.values()) if (at > now) loop.markIn(at - now);
    const current = (view: Reader) =>
      allTwinPairs(view).flatMap((pair) => currentPair(pair, (dueAt.get(keyOf(pair)) ?? Infinity) <= now, view) ?? []);
    if (isSamePairs(current(store.view), allTwinPairs(store.view))) return;
    await store.update((tx) => writePairs(tx, current(tx)));
  };
  const loop = new ReconcileLoop({ name: "comparing twin services", clock, log, debounceMs: DEBOUNCE_MS, work });
  const mark = () => {
    const pairs = allTwinPairs(store.view);
    // A pair that has settled counts its changes from 1 again, perhaps before the next tick.
    const keys = new Set(dueAt.size > 0 ? pairs.map(keyOf) : []);
    for (const key of dueAt.keys()) if (!keys.has(key)) dueAt.delete(key);
    if (pairs.length > 0) loop.mark();
  };
  const stopWatching = store.onCommit((changes) => {
    if (changes.some(({ kind, object }) => kind !== "task" || writtenStorage(object).length > 0)) mark();
  });
  mark();
  return {
    close() {
      stopWatching();
      loop.close();
    },
  };
}

/** What the scheduler writes about data in the transaction that assigns a task. */
import type { Node, Task, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { sameList } from "../../../../../base/collections/list.ts";
import { nameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import type { StoreChange } from "../../../../store/store.ts";
import type { Transaction } from "../../../../store/transaction.ts";
import { isAccessTask } from "../../../../volumes/access.ts";
import { isBindPath, isStateful, pinnableStorageOf } from "../../../../volumes/storage.ts";
import { lostBy } from "../../../common/tasks.ts";
import { knowsDatabases, pinRecordOf, storedPinsOn } from "../../records/volume.ts";
import { isSameReport } from "../copies/requests.ts";
import { admitJob } from "../moves/access.ts";
import { holdsAgainst, volumeHolds } from "../moves/holds.ts";
import { keptHostnameFor } from "../pins/host-names.ts";
import { pinnedBy, stays, taskStays } from "../../records/pinned.ts";
import { allows, pinnedSources, pinSlot, requiredData, requiredVolumes } from "../pins/pins.ts";
import { startCheckFor } from "../pins/start-checks.ts";
import { listWriter } from "../pins/writer-lists.ts";
import { writerCheckFor } from "../writers/checks.ts";
import { recordMounts } from "../writers/mounts.ts";
import { replicaWait } from "../writers/replicas.ts";
import { writerWaitOn } from "../writers/waits.ts";
import { bindingOf } from "./binding.ts";
import { noteUnanswered } from "./late-answers.ts";
import type { PinRemarks } from "./placer.ts";
import { moveWarning } from "./predecessor.ts";

/**
 * Writes a pinned service's pins, and whether it is a writer. Returns the task's new fields, or undefined if the task may
 * not be assigned to the node after all, for example because another writer was placed in the same pass.
 */
export function assignWithData(
  tx: Transaction,
  task: Task,
  node: Node,
  wall: number,
  remarks: PinRemarks | undefined,
): Partial<Task> | undefined {
  if (holdsAgainst(volumeHolds(tx.all("cluster")[0]), task).some(({ nodeId }) => nodeId === node.id)) return undefined;
  const fields = isAccessTask(task) ? admitJob(tx, task, node.id, wall) : admitTask(tx, task, node, remarks);
  const warning = task.nodeId === "" && isStateful(task) && { volumeWarning: moveWarning(task, node.id, tx) };
  return fields && { ...fields, ...warning, pinnedVolumes: pinnedVolumesOf(task, tx) };
}

/** Any pin counts, also that of another or an unpinned service, because all tasks must see the same files in a volume. */
const pinnedVolumesOf = (task: Task, view: Reader): string[] =>
  pinnableStorageOf(task).flatMap(({ source, mount }) =>
    !isBindPath(source) && pinRecordOf(source, view).pins.length > 0 ? mount.source : [],
  );

function admitTask(tx: Transaction, task: Task, node: Node, remarks?: PinRemarks): Partial<Task> | undefined {
  const service = tx.get("service", task.serviceId);
  // The service was removed a moment ago. Without it, nothing protects the task's data.
  if (!service) return pinnedSources(task).length > 0 ? undefined : {};
  const writerCheck = () => writerCheckFor(task, service, node.id, tx);
  if (!taskStays(task, service)) return { writerCheck: writerCheck() };
  const { bound, taken } = bindingOf(task, service, tx);
  if (!allows(bound, node) || taken.has(node.id)) return undefined;
  if (replicaWait(task, service, tx) ?? writerWaitOn(node.id, task, service, tx)) return undefined;
  pinSlot(tx, service, task, node);
  noteUnanswered(tx, nameOf(service), task, remarks?.unanswered ?? []);
  const assigned = { ...task, nodeId: node.id };
  recordMounts(tx, assigned, service);
  if (!knowsDatabases(tx)) listWriter(tx, assigned, service);
  return {
    writerCheck: writerCheck(),
    keptHostname: keptHostnameFor(task, service, tx),
    startCheck: startCheckFor(task, service, node, tx),
    startNote: remarks?.note ?? "",
    startWarning: remarks?.warning ?? "",
    requiredVolumes: requiredVolumes(storedPinsOn(pinnableStorageOf(task), tx), task, node.id),
    requiredData: requiredData(bound, node.id),
  };
}

/** Whether a change may end a wait for data. This skips most status reports, since each retry reads every service. */
export const mayConcernData = ({ kind, object }: StoreChange): boolean =>
  kind !== "task" || pinnedSources(object).length > 0;

/** Whether a change may alter which copy of a volume a backup or a restore uses. */
export const concernsAccessJobs = (change: StoreChange): boolean =>
  change.kind === "cluster" ||
  change.kind === "pin" ||
  (change.kind === "service" && stays(change.object)) ||
  lostBy(change) !== undefined;

/**
 * Whether a change may unblock a task that waits for a node with its data: a change of pins, holds or reported copies,
 * or of what a service's pin covers.
 */
export function freesPinned(change: StoreChange): boolean {
  const { kind, object, old } = change;
  if (kind === "node") {
    const isSame = isSameReport(object.volumeCopies, old?.volumeCopies ?? []) && object.hasLeft === old?.hasLeft;
    return !isSame || object.copiesAwaited !== old?.copiesAwaited;
  }
  if (kind === "service") {
    if (!old || change.action === "remove") return stays(object);
    const isSame =
      sameList(pinnedBy(old), pinnedBy(object)) &&
      sameList(old.volumesWithOptions, object.volumesWithOptions) &&
      sameList(old.localDirectories, object.localDirectories);
    return !isSame || (stays(object) && old.spec !== object.spec);
  }
  if (kind === "pin") {
    const placeOf = (pin: VolumePin | undefined) => [pin?.nodeId, pin?.displaced, pin?.vacating].join();
    return change.action === "remove" || (old?.pins ?? []).some((pin, at) => placeOf(object.pins[at]) !== placeOf(pin));
  }
  if (kind !== "cluster") return false;
  const waits = (cluster: typeof old) => JSON.stringify([volumeHolds(cluster), cluster?.schemaVersion]);
  return waits(object) !== waits(old);
}

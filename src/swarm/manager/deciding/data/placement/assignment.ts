/** What the scheduler writes about data in the transaction that assigns a task. */
import type { Node, Service, Task, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { sameList } from "../../../../../base/collections/list.ts";
import { nameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import type { StoreChange } from "../../../../store/store.ts";
import type { Transaction } from "../../../../store/transaction.ts";
import { isAccessTask } from "../../../../volumes/access.ts";
import { isBindPath, pinnableStorageOf } from "../../../../volumes/storage.ts";
import { lostBy } from "../../../common/tasks.ts";
import { isSameReport } from "../copies/requests.ts";
import { admitJob } from "../moves/access.ts";
import { holdsAgainst, type VolumeHold, volumeHolds } from "../moves/holds.ts";
import { keptHostnameFor } from "../pins/host-names.ts";
import { coveredStorage, pinnedBy, serviceForTask, stays } from "../../records/pinned.ts";
import { allows, pinnedSources, requiredData, requiredVolumes, storedPins, withPins } from "../pins/pins.ts";
import { knowsDatabases, pinRecordOf, pinsChangedBy, writePins } from "../pins/records.ts";
import { startCheckFor } from "../pins/start-checks.ts";
import { listWriter } from "../pins/writer-lists.ts";
import { writerCheckFor } from "../writers/checks.ts";
import { recordMounts } from "../writers/mounts.ts";
import { replicaWait } from "../writers/replicas.ts";
import { writerWaitOn } from "../writers/waits.ts";
import { bindingOf } from "./binding.ts";
import { withUnanswered } from "./late-answers.ts";
import type { PinnedPlacement } from "./placer.ts";

export const volumeHoldOn = (view: Reader, task: Task, nodeId: string): VolumeHold | undefined =>
  holdsAgainst(volumeHolds(view.all("cluster")[0]), task).find((hold) => hold.nodeId === nodeId);

/**
 * Writes a pinned service's pins, and whether it is a writer. Returns the task's new fields, or undefined if the task may
 * not be assigned to the node after all, for example because another writer was placed in the same pass.
 */
export function assignWithData(
  tx: Transaction,
  task: Task,
  node: Node,
  wall: number,
  remarks: PinnedPlacement["remarks"],
): Partial<Task> | undefined {
  const fields = admitTask(tx, task, node, wall, remarks);
  return fields && { ...fields, pinnedVolumes: pinnedVolumesOf(task, tx) };
}

/** Any pin counts, also that of another or an unpinned service, because all tasks must see the same files in a volume. */
const pinnedVolumesOf = (task: Task, view: Reader): string[] =>
  pinnableStorageOf(task).flatMap(({ source, mount }) =>
    !isBindPath(source) && pinRecordOf(source, view).pins.length > 0 ? mount.source : [],
  );

function admitTask(
  tx: Transaction,
  task: Task,
  node: Node,
  wall: number,
  remarks: PinnedPlacement["remarks"],
): Partial<Task> | undefined {
  const current = tx.get("service", task.serviceId);
  const service = current && serviceForTask(task, current);
  if (volumeHoldOn(tx, task, node.id)) return undefined;
  if (isAccessTask(task)) return admitJob(tx, task, node.id, wall);
  // The service was removed a moment ago. Without it, nothing protects the task's data.
  if (!service) return pinnedSources(task).length > 0 ? undefined : {};
  const writerCheck = () => writerCheckFor(task, service, node.id, tx);
  if (!stays(service)) return { writerCheck: writerCheck() };
  const before = storedPins(tx);
  const { bound, taken } = bindingOf(task, service, before, tx);
  if (!allows(bound, node) || taken.has(node.id)) return undefined;
  if (replicaWait(task, service, tx) ?? writerWaitOn(node.id, task, service, tx)) return undefined;
  const pins = withPins(before, service, task, node);
  writePins(tx, withUnanswered(pins, nameOf(service), task, remarks?.unanswered ?? []));
  const assigned = { ...task, nodeId: node.id };
  recordMounts(tx, assigned, service);
  if (!knowsDatabases(tx)) listWriter(tx, assigned, service);
  return {
    writerCheck: writerCheck(),
    keptHostname: keptHostnameFor(task, service, tx),
    startCheck: startCheckFor(task, service, node, tx),
    startNote: remarks?.note ?? "",
    startWarning: remarks?.warning ?? "",
    requiredVolumes: requiredVolumes(pins, task, node.id),
    requiredData: requiredData(bound, node.id),
  };
}

/** Whether the task's pins override its preferred node. They may have changed since that was chosen. */
export const isPlacedByPins = (task: Task, service: Service): boolean =>
  coveredStorage(task, serviceForTask(task, service)).length > 0;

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
  const { before = [], after = [] } = pinsChangedBy(change) ?? {};
  const placeOf = (pin: VolumePin | undefined) => [pin?.nodeId, pin?.displaced, pin?.vacating].join();
  if (before.some((pin, at) => placeOf(after[at]) !== placeOf(pin))) return true;
  if (kind !== "cluster") return false;
  const waits = (cluster: typeof old) => JSON.stringify([volumeHolds(cluster), cluster?.schemaVersion]);
  return waits(object) !== waits(old);
}

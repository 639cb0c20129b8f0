/** The pins that a service gets without a new task: when it is pinned, renamed, or mounts a directory under a new name. */
import { create } from "@bufbuild/protobuf";
import { type Service, type VolumePin, VolumePinSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { sameList } from "../../../../base/collections/list.ts";
import { nameOf } from "../../../status/names.ts";
import type { Reader } from "../../../store/memory.ts";
import type { Transaction } from "../../../store/transaction.ts";
import { hasSameHostPath, pinnableStorageOf } from "../../../volumes/storage.ts";
import { constraintsOf, meets } from "../../scheduler/constraints.ts";
import { isDesiredRunning, isJob, isOnNode } from "../../tasks.ts";
import { isHeldPin } from "../moves/access-site.ts";
import { lastServed } from "../placement/predecessor.ts";
import { editWriters } from "../writers/admission.ts";
import { stays, staysByDefault, staysByRequest, modelTask, pinnedBy } from "./pinned.ts";
import { boundBy, placeOfPin, renamedPins, storedPins, withPins } from "./pins.ts";
import { hasPinRecords, writePins } from "./records.ts";

/** Pins each of the service's slots where it serves. A slot that has never run is pinned where it is starting. */
export function withSlotsPinned(pins: readonly VolumePin[], service: Service, view: Reader): readonly VolumePin[] {
  const tasks = view.tasksOfService(service.id).filter(({ desiredState }) => desiredState < TaskState.REMOVE);
  const slots = Map.groupBy(tasks, ({ slot }) => slot);
  const precedes = !isJob(service) && slots.keys().some((slot) => slot > slots.size);
  let result = pins;
  for (const [, own] of [...slots].sort(([a], [b]) => Number(a - b))) {
    const served = lastServed(own);
    const task = served?.task ?? own.find((other) => isDesiredRunning(other) && isOnNode(other));
    const node = view.get("node", served?.nodeId ?? task?.nodeId ?? "");
    if (task && node) result = withPins(result, service, task, node, { precedes, provisional: !served });
  }
  return result;
}

/** Whether a change gives a service pins that it did not have. Default pins exist only once the store is migrated. */
export const gainsPin = (before: Service, after: Service, view: Reader): boolean =>
  staysByRequest(after) ? !staysByRequest(before) : stays(after) && !stays(before) && hasPinRecords(view);

/**
 * Adds pins for the new names of pinned directories, as when a bind mount becomes a volume with that path as its device.
 * A slot whose new constraints exclude its node gets none, because the operator has chosen another node.
 */
function withRenamedDirectories(
  pins: readonly VolumePin[],
  before: Service,
  after: Service,
  view: Reader,
): readonly VolumePin[] {
  let result = pins;
  for (const pin of pins) {
    if (pin.serviceName !== nameOf(after) || pin.provisional || isHeldPin(pin)) continue;
    const { slot, nodeId, hostname, checkId } = pin;
    const next = { ...modelTask(after), slot };
    const old = pinnableStorageOf({ ...modelTask(before), slot }).find(({ source }) => source === pin.source);
    const source = old && pinnableStorageOf(next).find((storage) => hasSameHostPath(old, storage))?.source;
    const isOfOtherReplica = (other: VolumePin) => other.serviceName === pin.serviceName && other.slot !== slot;
    const bound = boundBy(result, pin.serviceName, next).flat();
    if (!source || bound.some((other) => other.source === source && !isOfOtherReplica(other))) continue;
    const node = view.get("node", nodeId);
    if (node && !meets(node, constraintsOf(next.spec) ?? [])) continue;
    const shared = result.find((other) => other.source === source && other.nodeId === nodeId);
    const place = { serviceName: pin.serviceName, slot, nodeId, hostname };
    result = [...result, create(VolumePinSchema, { ...place, source, checkId: shared?.checkId ?? checkId })];
  }
  return result;
}

/**
 * Returns the pins after a service update. If the service was just pinned, the slots are pinned to their current nodes
 * in the same transaction, because the update may also replace their tasks.
 */
export function pinsAfterUpdate(view: Reader, before: Service, after: Service): readonly VolumePin[] {
  const pins = renamedPins(storedPins(view), before, after);
  if (!stays(after)) return pins;
  if (!gainsPin(before, after, view)) return withRenamedDirectories(pins, before, after, view);
  const pinned = withSlotsPinned(pins, after, view);
  if (staysByDefault(after) && after.readsPinnedVolume) {
    // A reader on another node has never seen the data, and joins it with its next task.
    const isElsewhere = ({ source, nodeId }: VolumePin) => {
      const others = pins.filter((pin) => pin.source === source);
      return others.length > 0 && others.every((pin) => pin.nodeId !== nodeId);
    };
    return pinned.filter((pin) => !isElsewhere(pin));
  }
  if (!stays(before) || !hasPinRecords(view)) return pinned;
  // The default pins have followed moves and releases, so a slot only gains the other storage on their node.
  const places = new Set(pins.map(placeOfPin));
  const added = pinned.slice(pins.length).filter((pin) => places.has(placeOfPin(pin)));
  return withRenamedDirectories([...pins, ...added], before, after, view);
}

/** Stores a changed service, and lets its pins and its entries as a writer follow. */
export function storeWithPins(tx: Transaction, before: Service, after: Service): void {
  tx.update("service", after);
  if (before.spec === after.spec && sameList(pinnedBy(before), pinnedBy(after))) return;
  if (!stays(before) && !stays(after)) return;
  const serviceName = nameOf(after);
  if (nameOf(before) !== serviceName) editWriters(tx, nameOf(before), (writer) => ({ ...writer, serviceName }));
  writePins(tx, pinsAfterUpdate(tx, before, after));
}

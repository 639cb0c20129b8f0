/** The pins that a service gets without a new task: when it is pinned, renamed, or mounts a directory under a new name. */
import { create } from "@bufbuild/protobuf";
import { type Service, type VolumePin, VolumePinSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { sameList } from "../../../../../base/collections/list.ts";
import { swarmId } from "../../../../../base/id.ts";
import { nameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import type { Transaction } from "../../../../store/transaction.ts";
import { hasSameHostPath, isBindPath, pinnableStorageOf } from "../../../../volumes/storage.ts";
import { isDesiredRunning, isJob, isOnNode, wasRunning } from "../../../common/tasks.ts";
import { editPins, inForce, isHeldPin, pinsOfName, placeOfPin } from "../../records/volume.ts";
import { lastServed } from "../placement/predecessor.ts";
import { groupVolumes } from "./groups.ts";
import { modelTask, pinnedBy, stays, staysByDefault, staysByRequest } from "../../records/pinned.ts";
import { boundBy, excludesNode, mayRunOn, pinnedSources, renamedPins, withPins } from "./pins.ts";
import { tasksWithLast } from "../../records/slot.ts";
import { recordHostnames } from "./host-names.ts";

/** Pins each of the service's slots where it serves. A slot that has never run is pinned where it is starting. */
export function withSlotsPinned(pins: readonly VolumePin[], service: Service, view: Reader): readonly VolumePin[] {
  const tasks = tasksWithLast(service.id, view).filter(({ desiredState }) => desiredState < TaskState.REMOVE);
  const slots = Map.groupBy(tasks, ({ slot }) => slot);
  const precedes = !isJob(service) && slots.keys().some((slot) => slot > slots.size);
  const spreads =
    slots
      .values()
      .filter((own) => own.some((task) => task.nodeId !== "" || task.predecessor))
      .toArray().length > 1;
  let result = pins;
  for (const [, own] of [...slots].sort(([a], [b]) => Number(a - b))) {
    const served = lastServed(own);
    const task = served?.task ?? own.find((other) => isDesiredRunning(other) && isOnNode(other));
    const node = view.get("node", served?.nodeId ?? task?.nodeId ?? "");
    if (!task || !node) continue;
    // A task that has yet to run may mount volumes that its predecessor's node never had.
    const used = served && !wasRunning(task) ? task.predecessor?.sources : undefined;
    result = withPins(result, service, task, node, { precedes, spreads, provisional: !served }, used);
  }
  return result;
}

/** A service that only its directories had pinned has no pins of the volumes that it reads. */
const becomesReader = (before: Service, after: Service): boolean =>
  after.readsPinnedVolume && groupVolumes(modelTask(before), before).length === 0;

/** Whether a change gives a service pins that it did not have. */
export const gainsPin = (before: Service, after: Service): boolean =>
  staysByRequest(after) ? !staysByRequest(before) : stays(after) && (!stays(before) || becomesReader(before, after));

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
    const { slot, nodeId, hostname, checkId, mounts, spreads } = pin;
    const next = { ...modelTask(after), slot };
    const old = pinnableStorageOf({ ...modelTask(before), slot }).find(({ source }) => source === pin.source);
    const source = old && pinnableStorageOf(next).find((storage) => hasSameHostPath(old, storage))?.source;
    const isOfOtherReplica = (other: VolumePin) => other.serviceName === pin.serviceName && other.slot !== slot;
    const bound = boundBy(result, pin.serviceName, next).flat();
    if (!source || bound.some((other) => other.source === source && !isOfOtherReplica(other))) continue;
    const node = view.get("node", nodeId);
    if (node && !mayRunOn(next, node)) continue;
    const shared = result.find((other) => other.source === source && other.nodeId === nodeId);
    const place = { serviceName: pin.serviceName, slot, nodeId, hostname, mounts, spreads };
    result = [...result, create(VolumePinSchema, { ...place, source, checkId: shared?.checkId ?? checkId })];
  }
  return result;
}

/**
 * Claims the volumes that an update adds, on the nodes of the slots' other data. Another service that gains one of them in
 * the same deploy then learns of the conflict before its task is stopped.
 */
function withNewVolumes(pins: readonly VolumePin[], service: Service, view: Reader): readonly VolumePin[] {
  const name = nameOf(service);
  const slots = Map.groupBy(
    pins.filter(({ serviceName }) => serviceName === name),
    ({ slot }) => slot,
  );
  const others = new Set(pins.flatMap(({ serviceName, source }) => (serviceName === name ? [] : source)));
  const placed = view.tasksOfService(service.id).filter(isOnNode);
  const unused = new Set<VolumePin>();
  const claims: VolumePin[] = [];
  for (const [slot, own] of slots) {
    const next = { ...modelTask(service), slot };
    const mounted = [next, ...placed.filter((task) => task.slot === slot)].flatMap(pinnedSources);
    for (const pin of own) if (pin.provisional && !mounted.includes(pin.source)) unused.add(pin);
    const sources = groupVolumes(next, service).map(({ source }) => source);
    const home = own.find((pin) => !pin.provisional && !pin.displaced && pinnedSources(next).includes(pin.source));
    if (!home || isHeldPin(home) || excludesNode(next, home, view)) continue;
    for (const source of new Set(sources)) {
      if (others.has(source) || own.some((pin) => pin.source === source)) continue;
      const { nodeId, hostname } = home;
      const checkId = claims.find((pin) => pin.source === source && pin.nodeId === nodeId)?.checkId ?? swarmId();
      claims.push(
        create(VolumePinSchema, { source, serviceName: name, slot, nodeId, hostname, checkId, provisional: true }),
      );
    }
  }
  return unused.size + claims.length > 0 ? [...pins.filter((pin) => !unused.has(pin)), ...claims] : pins;
}

/**
 * Returns the pins after a service update. If the service was just pinned, the slots are pinned to their current nodes
 * in the same transaction, because the update may also replace their tasks.
 */
function pinsAfterUpdate(
  stored: readonly VolumePin[],
  before: Service,
  after: Service,
  view: Reader,
): readonly VolumePin[] {
  const pins = renamedPins(inForce(stored, view), before, after);
  if (!stays(after)) return pins;
  if (!gainsPin(before, after)) return withNewVolumes(withRenamedDirectories(pins, before, after, view), after, view);
  const pinned = withSlotsPinned(pins, after, view);
  if (staysByDefault(after) && after.readsPinnedVolume) {
    // A reader on another node has never seen the data, and joins it with its next task.
    const isElsewhere = ({ source, nodeId }: VolumePin) => {
      const others = pins.filter((pin) => pin.source === source);
      return !isBindPath(source) && others.length > 0 && others.every((pin) => pin.nodeId !== nodeId);
    };
    return pinned.filter((pin) => !isElsewhere(pin));
  }
  if (!stays(before)) return pinned;
  // The default pins have followed moves and releases, so a slot only gains the other storage on their node.
  const places = new Set(pins.map(placeOfPin));
  const added = pinned.slice(pins.length).filter((pin) => places.has(placeOfPin(pin)));
  return withRenamedDirectories([...pins, ...added], before, after, view);
}

/** Lets a service's pins follow its change. It reads the records of all that its slots mount or have mounted. */
export function updatePins(tx: Transaction, before: Service, after: Service): void {
  const own = [before, after].flatMap((service) => pinsOfName(nameOf(service), tx));
  const next = [...new Set(own.map(({ slot }) => slot))].map((slot) => ({ ...modelTask(after), slot }));
  const mounted = [...next, ...tasksWithLast(after.id, tx)].flatMap(pinnableStorageOf);
  editPins(tx, [...own, ...mounted], (pins) => pinsAfterUpdate(pins, before, after, tx));
}

/** Stores a changed service, and lets its pins follow. */
export function storeWithPins(tx: Transaction, before: Service, after: Service): void {
  tx.update("service", after);
  if (before.spec === after.spec && sameList(pinnedBy(before), pinnedBy(after)) && !becomesReader(before, after))
    return;
  if (!stays(before) && !stays(after)) return;
  updatePins(tx, before, after);
  recordHostnames(tx, after.id);
}

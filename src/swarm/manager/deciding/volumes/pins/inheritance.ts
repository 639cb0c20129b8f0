/**
 * A pinned service that takes over the volume of a removed one inherits its pins, and places its further replicas
 * freely. The removed service keeps its own pins, because its stack file may be deployed again.
 */
import type { PinRecord, Service, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { nameOf } from "../../../../status/names.ts";
import type { Transaction } from "../../../../store/transaction.ts";
import { isBindPath, writtenStorage } from "../../../../volumes/storage.ts";
import { nextTaskOf } from "../../plan/tasks/task.ts";
import { modelTask, stays } from "../../records/pinned.ts";
import { allPins, changePins, editPins, pinAfter, pinsOfName } from "../../records/volume.ts";
import { excludesNode, hasEverStarted, mayRunOn, ownsVolume } from "./pins.ts";
import type { Reader } from "../../../../store/memory.ts";
import { commonStorage, successorKey } from "./successors.ts";
import { holdsDatabase } from "../writers/servers.ts";
import { withoutOldCopies } from "./copies-in-use.ts";

const setSuccessorKeys = (tx: Transaction, name: string, keyOf: (pin: VolumePin) => string): void =>
  changePins(tx, pinsOfName(name, tx), (pin) => ({ ...pin, successorKey: keyOf(pin) }));

/**
 * Returns the name of the removed service that a new one continues, as after a rename with `stack deploy --prune`. A service
 * whose constraints exclude the data's node continues none, because it could not start.
 */
export function formerNameOf(service: Service, view: Reader): string | undefined {
  return allPins(view).findLast((pin) => {
    if (pin.successorKey === "" || pin.provisional) return false;
    if (pin.serviceName === nameOf(service) || view.byName("service", pin.serviceName)) return false;
    const task = nextTaskOf(service, pin.slot);
    return successorKey(task, pin.source) === pin.successorKey && mayRunOn(task, view.get("node", pin.nodeId));
  })?.serviceName;
}

/**
 * The pins that an heir takes over: those of the service that first used the volume, unless another copy is in use, and then
 * those of the service `formerName` on that copy. Unrelated services often bind the same path, so that has no such owner.
 */
function pinsToInherit(
  { source, pins }: PinRecord,
  heir: Service,
  formerName: string | undefined,
  view: Reader,
): VolumePin[] {
  const name = nameOf(heir);
  const former = pins.filter(({ serviceName }) => serviceName === formerName);
  if (isBindPath(source)) return former;
  const owned = pins.filter(({ serviceName }) => serviceName !== name && ownsVolume(pins, serviceName));
  // Without a database, the first user's own successor would start on the other copy at once, instead of waiting.
  if (owned.every((pin) => former.includes(pin) && !pin.mounts.some(holdsDatabase))) return owned;
  const reachable = pins.filter((pin) => owned.includes(pin) || !excludesNode(modelTask(heir), pin, view));
  const current = withoutOldCopies(reachable, name, view);
  return owned.some((pin) => current.includes(pin)) ? owned : former.filter((pin) => current.includes(pin));
}

/** Copies the pins of removed services to `heir`, which continues the service `formerName`, or has waited for it. */
function inheritVolumePins(tx: Transaction, heir: Service, formerName?: string): void {
  const name = nameOf(heir);
  // A removed service has one successor.
  if (formerName !== undefined) setSuccessorKeys(tx, formerName, () => "");
  const inherited: VolumePin[] = [];
  for (const record of tx.all("pin")) {
    const { source, pins: named } = record;
    const owned = pinsToInherit(record, heir, formerName, tx);
    if (owned.some(({ serviceName }) => tx.byName("service", serviceName))) continue;
    const slots = new Set(named.filter(({ serviceName }) => serviceName === name).map(({ slot }) => slot));
    // A service that only followed the removed one's pins, such as a sidecar, does not become the owner.
    if (slots.size > 0 && !ownsVolume(named, name)) continue;
    for (const pin of owned.toReversed()) {
      if (pin.provisional || slots.has(pin.slot) || excludesNode(modelTask(heir), pin, tx)) continue;
      if (!writtenStorage(nextTaskOf(heir, pin.slot)).some((storage) => storage.source === source)) continue;
      slots.add(pin.slot);
      // The heir is the writer only once it is placed.
      const mounts = pin.mounts.flatMap((mount) =>
        mount.server ? { ...mount, isWriter: false, isPresumed: true } : [],
      );
      inherited.push({ ...pinAfter.adoption(pin), mounts, serviceName: name, inherited: true });
    }
  }
  editPins(tx, inherited, (pins) => [...pins, ...inherited.toReversed()]);
}

/** Gives a new service the pins that removed services have left. Call this once the service is stored. */
export function adoptEarlierPins(tx: Transaction, service: Service): void {
  changePins(tx, pinsOfName(nameOf(service), tx), pinAfter.adoption);
  if (stays(service)) inheritVolumePins(tx, service, formerNameOf(service, tx));
}

/** Passes a removed service's pins to any service with its program that has been waiting to start. Call this after the removal. */
export function passOnPins(tx: Transaction, removed: Service): void {
  if (pinsOfName(nameOf(removed), tx).length === 0) return;
  if (stays(removed)) {
    setSuccessorKeys(tx, nameOf(removed), ({ slot, source }) => successorKey(nextTaskOf(removed, slot), source));
  }
  for (const service of tx.all("service").filter(stays)) {
    const hasSameProgram = commonStorage(modelTask(service), modelTask(removed)) !== undefined;
    if (hasSameProgram && !hasEverStarted(service, tx)) inheritVolumePins(tx, service, nameOf(removed));
  }
}

/** The commands `pin` and `unpin` outlast their service, and pass to the next one that takes its place. */
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import { nameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import type { Transaction } from "../../../../store/transaction.ts";
import { writtenStorage } from "../../../../volumes/storage.ts";
import { pinsOfName } from "../../records/volume.ts";
import { formerNameOf } from "./inheritance.ts";
import { allowsMultipleWriters, canBePinned, isPinTurnedOff, modelTask, staysByRequest } from "../../records/pinned.ts";
import { excludesNode, MAX_LEFTOVER_PINS } from "./pins.ts";
import { commonStorage, environmentKey } from "./successors.ts";

type PinCommands = Pick<Service, "pinned" | "multipleWriters" | "unpinned">;
const noCommands: PinCommands = { pinned: false, multipleWriters: false, unpinned: false };

export function rememberName(tx: Transaction, name: string, { pinned, multipleWriters, unpinned }: PinCommands): void {
  const [cluster] = tx.all("cluster");
  if (!cluster) return;
  const edited = (names: readonly string[], isListed: boolean) =>
    [...names.filter((other) => other !== name), ...(isListed ? [name] : [])].slice(-MAX_LEFTOVER_PINS);
  tx.update("cluster", {
    ...cluster,
    pinnedServiceNames: edited(cluster.pinnedServiceNames, pinned),
    multipleWriterNames: edited(cluster.multipleWriterNames, multipleWriters),
    unpinnedServiceNames: edited(cluster.unpinnedServiceNames, unpinned),
  });
}

/** Remembers the commands that a removed service was given, for the next service with its name. */
export function rememberPin(tx: Transaction, service: Service): void {
  if (service.pinned || service.unpinned) rememberName(tx, nameOf(service), service);
}

/**
 * Whether the service is a copy of one that was pinned by the command. Unlike a label, that pin is not in the stack
 * file, so a service that is renamed there would lose it.
 */
function copiesPinnedService(service: Service, view: Reader): boolean {
  const own = modelTask(service);
  return view.all("service").some((other) => {
    const source = other.pinned && !allowsMultipleWriters(other) && commonStorage(own, modelTask(other));
    if (!source || environmentKey(own) !== environmentKey(modelTask(other))) return false;
    const pins = pinsOfName(nameOf(other), view).filter((pin) => pin.source === source);
    return pins.length === 0 || pins.some((pin) => !excludesNode(own, pin, view));
  });
}

/** The commands of a removed service of the same name, or the pin of one that the new service continues or copies. */
export function inheritedCommands(service: Service, view: Reader): PinCommands {
  const { pinnedServiceNames = [], multipleWriterNames = [], unpinnedServiceNames = [] } = view.all("cluster")[0] ?? {};
  if (!canBePinned(service)) return noCommands;
  const commandsOf = (name: string): PinCommands => {
    const pinned = pinnedServiceNames.includes(name);
    return { ...noCommands, pinned, multipleWriters: pinned && multipleWriterNames.includes(name) };
  };
  const own = { ...commandsOf(nameOf(service)), unpinned: unpinnedServiceNames.includes(nameOf(service)) };
  if (own.pinned || own.unpinned) return own;
  if (staysByRequest(service) || isPinTurnedOff(service) || writtenStorage(modelTask(service)).length === 0)
    return noCommands;
  const former = commandsOf(formerNameOf(service, view) ?? "");
  return former.pinned ? former : { ...noCommands, pinned: copiesPinnedService(service, view) };
}

/** Takes over the commands that a new service inherits. */
export function inheritPin(tx: Transaction, service: Service): PinCommands {
  const commands = inheritedCommands(service, tx);
  const { pinnedServiceNames = [], unpinnedServiceNames = [] } = tx.all("cluster")[0] ?? {};
  const isRemembered = [...pinnedServiceNames, ...unpinnedServiceNames].includes(nameOf(service));
  if (isRemembered && canBePinned(service)) rememberName(tx, nameOf(service), noCommands);
  return commands;
}

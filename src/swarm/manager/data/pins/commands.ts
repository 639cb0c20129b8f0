/**
 * Implements `skein service pin` and `unpin`. The setting is stored outside the spec, so a deploy does not reset it,
 * and it passes from a removed service to the next service with the same name.
 */
import type { Service, Cluster, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { nameOf } from "../../../status/names.ts";
import type { Reader } from "../../../store/memory.ts";
import type { Transaction } from "../../../store/transaction.ts";
import { isGlobal } from "../../tasks.ts";
import { rpcError } from "../../control/errors.ts";
import { areApart } from "../writers/admission.ts";
import { claimsOf, commonStorage, hasSameVariables } from "../writers/programs.ts";
import { requirePinRecords } from "./before-migration.ts";
import { formerNameOf } from "./inheritance.ts";
import { writeService, MAX_LEFTOVER_PINS } from "./changes.ts";
import { canBePinned, stays, allowsMultipleWriters, isPinTurnedOff, modelTask, staysByRequest } from "./pinned.ts";
import { allPins } from "./records.ts";

export function pinService(tx: Transaction, id: string, wall: number, multipleWriters = false): void {
  const service = tx.get("service", id);
  if (!service) throw rpcError("NotFound", `service ${id} not found`);
  if (!canBePinned(service)) {
    const why = isGlobal(service)
      ? "it is global, so its tasks never change their node"
      : "a one-off or a job with skein.volume.access follows the pin of the service whose volumes it uses";
    throw rpcError("InvalidArgument", `service ${nameOf(service)} cannot be pinned: ${why}`);
  }
  if (service.pinned && service.multipleWriters === multipleWriters) return;
  writeService(tx, service, { ...service, pinned: true, unpinned: false, multipleWriters }, wall);
}

/** `ref` is a service's ID, or the name of a removed one. */
export function unpinService(tx: Transaction, ref: string, wall: number): void {
  const service = tx.get("service", ref);
  if (!service) {
    if (!isRemovedPinned(ref, tx.all("cluster")[0], allPins(tx)))
      throw rpcError("NotFound", `service ${ref} not found`);
    requirePinRecords(tx);
    rememberName(tx, ref, { pinned: false, multipleWriters: false, unpinned: true });
    return;
  }
  const after = { ...service, pinned: false, multipleWriters: false };
  // A leader of 0.6 would ignore the command, and obey the label.
  if (stays(after)) requirePinRecords(tx);
  if (stays(service)) writeService(tx, service, { ...after, unpinned: stays(after) }, wall);
}

/** Whether a service of this name, which does not exist, was pinned. */
export const isRemovedPinned = (name: string, cluster: Cluster | undefined, pins: readonly VolumePin[]): boolean =>
  cluster?.pinnedServiceNames.includes(name) === true || pins.some(({ serviceName }) => serviceName === name);

type PinCommands = Pick<Service, "pinned" | "multipleWriters" | "unpinned">;
const noCommands: PinCommands = { pinned: false, multipleWriters: false, unpinned: false };

function rememberName(tx: Transaction, name: string, { pinned, multipleWriters, unpinned }: PinCommands): void {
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
    return source && hasSameVariables(own, modelTask(other)) && !areApart(service, other, source, view);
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
  if (staysByRequest(service) || isPinTurnedOff(service) || claimsOf(modelTask(service)).length === 0)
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

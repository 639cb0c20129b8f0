/**
 * Implements `skein service pin` and `unpin`. The setting is stored outside the spec, so a deploy does not reset it,
 * and it passes from a removed service to the next service with the same name.
 */
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import { nameOf } from "../../../status/names.ts";
import type { Transaction } from "../../../store/transaction.ts";
import { nextTaskOf } from "../../orchestrator/tasks/task.ts";
import { allPins, canBePinned, MAX_PINS, pinnedBy, stays } from "./pins.ts";
import { twinWait, writerInputs } from "../writers/writers.ts";
import { isGlobal } from "../../tasks.ts";
import { rpcError } from "../../control/errors.ts";
import { formerNameOf } from "./inheritance.ts";
import { writeService } from "./changes.ts";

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
  writeService(tx, service, { ...service, pinned: true, multipleWriters }, wall);
}

/** `ref` is a service's ID, or the name of a removed one. */
export function unpinService(tx: Transaction, ref: string, wall: number): void {
  const service = tx.get("service", ref);
  const wasRemembered = forgetName(tx, service ? nameOf(service) : ref);
  if (!service && !wasRemembered) throw rpcError("NotFound", `service ${ref} not found`);
  if (service?.pinned) writeService(tx, service, { ...service, pinned: false, multipleWriters: false }, wall);
  else if (service && pinnedBy(service).includes("label")) {
    throw rpcError(
      "FailedPrecondition",
      `service ${nameOf(service)} is pinned by its label skein.placement.stay: remove that from its stack file`,
    );
  }
}

/** Remembers that a removed service was pinned, for the next service with its name. */
export function rememberPin(tx: Transaction, service: Service): void {
  const [cluster] = tx.all("cluster");
  if (!cluster || !service.pinned) return;
  const others = cluster.pinnedServiceNames.filter((name) => name !== nameOf(service));
  const pinnedServiceNames = [...others, nameOf(service)].slice(-MAX_PINS);
  const multipleWriterNames = cluster.multipleWriterNames.filter((name) => others.includes(name));
  if (service.multipleWriters) multipleWriterNames.push(nameOf(service));
  tx.update("cluster", { ...cluster, pinnedServiceNames, multipleWriterNames });
}

/**
 * Whether the service has a twin (see `scheduler/writers.ts`) that was pinned by the command. Unlike a label, that pin
 * is not in the stack file, so a service that is renamed there would lose it.
 */
function hasTwinPinnedByCommand(tx: Transaction, service: Service): boolean {
  if (stays(service)) return false;
  const asPinned = { ...service, pinned: true };
  const pins = allPins(tx).filter(({ serviceName }) => serviceName !== nameOf(service));
  const services = () => tx.all("service").filter(({ pinned }) => pinned);
  return twinWait(nextTaskOf(asPinned, 1n), asPinned, { ...writerInputs(tx, pins), services }) !== undefined;
}

/** Takes over the pin of a removed service that the new one continues under any name, or of a twin that it would start beside. */
export function inheritPin(tx: Transaction, service: Service): Pick<Service, "pinned" | "multipleWriters"> {
  const { pinnedServiceNames = [], multipleWriterNames = [] } = tx.all("cluster")[0] ?? {};
  if (!canBePinned(service)) return { pinned: false, multipleWriters: false };
  const name = forgetName(tx, nameOf(service))
    ? nameOf(service)
    : stays(service)
      ? undefined
      : formerNameOf(service, tx);
  const pinned = name !== undefined && pinnedServiceNames.includes(name);
  return {
    pinned: pinned || hasTwinPinnedByCommand(tx, service),
    multipleWriters: pinned && multipleWriterNames.includes(name),
  };
}

function forgetName(tx: Transaction, name: string): boolean {
  const [cluster] = tx.all("cluster");
  if (!cluster?.pinnedServiceNames.includes(name)) return false;
  tx.update("cluster", {
    ...cluster,
    pinnedServiceNames: cluster.pinnedServiceNames.filter((pinnedName) => pinnedName !== name),
  });
  return true;
}

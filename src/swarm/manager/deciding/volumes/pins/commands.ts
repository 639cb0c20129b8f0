/**
 * Implements `skein service pin` and `unpin`. The setting is stored outside the spec, so a deploy does not reset it,
 * and it passes from a removed service to the next service with the same name.
 */
import type { Cluster, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { nameOf } from "../../../../status/names.ts";
import type { Transaction } from "../../../../store/transaction.ts";
import { isGlobal } from "../../../common/tasks.ts";
import { rpcError } from "../../../common/errors.ts";
import { pinsOfName } from "../../records/volume.ts";
import { writeService } from "./changes.ts";
import { canBePinned, stays } from "../../records/pinned.ts";
import { rememberName } from "./remembered.ts";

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
    if (!isRemovedPinned(ref, tx.all("cluster")[0], pinsOfName(ref, tx)))
      throw rpcError("NotFound", `service ${ref} not found`);
    rememberName(tx, ref, { pinned: false, multipleWriters: false, unpinned: true });
    return;
  }
  const after = { ...service, pinned: false, multipleWriters: false };
  if (stays(service)) writeService(tx, service, { ...after, unpinned: stays(after) }, wall);
}

/** Whether a service of this name, which does not exist, was pinned. */
export const isRemovedPinned = (name: string, cluster: Cluster | undefined, pins: readonly VolumePin[]): boolean =>
  cluster?.pinnedServiceNames.includes(name) === true || pins.some(({ serviceName }) => serviceName === name);

/** The check with which a node looks for a server before a start. It covers young databases, and other names of a directory. */
import { create, equals } from "@bufbuild/protobuf";
import { type Service, type Task, type WriterCheck, WriterCheckSchema } from "#proto/docker/swarmkit/objects_pb.js";
import type { Reader } from "../../../../store/memory.ts";
import type { Transaction } from "../../../../store/transaction.ts";
import { writtenStorage } from "../../../../volumes/storage.ts";
import { awaitsStart, isJob, isOnNode } from "../../../common/tasks.ts";
import { pinRecordOf } from "../../records/volume.ts";
import { evict } from "../evict.ts";
import { allowsMultipleWriters, canBePinned, coveredStorage, isPinTurnedOff } from "../../records/pinned.ts";
import { commandServer, mountOfPin, onlyShares, slotPin } from "./servers.ts";
import { writerWaitOn } from "./waits.ts";
import { renewChecks } from "../../plan/requests.ts";

export function writerCheckFor(task: Task, service: Service, nodeId: string, view: Reader): WriterCheck | undefined {
  if (!canBePinned(service) || isPinTurnedOff(service) || allowsMultipleWriters(service)) return undefined;
  if (writtenStorage(task).length === 0 || (isJob(service) && commandServer(task) === "")) return undefined;
  const covered = coveredStorage(task, service);
  const { predecessor } = task;
  const tolerated = new Set<Service | undefined>();
  const targets = writtenStorage(task).flatMap((storage) => {
    const own = covered.includes(storage)
      ? mountOfPin(slotPin(task, service, storage.source, view), storage)
      : undefined;
    // Without a pin, only the predecessor shows that the slot has run there.
    const hasShared =
      predecessor?.nodeId === nodeId && predecessor.sources.includes(storage.source) && !predecessor.wasChecked;
    if (covered.includes(storage) ? onlyShares(own, task) : hasShared) return [];
    for (const pin of own?.isWriter ? pinRecordOf(storage.source, view).pins : []) {
      const isOther = pin !== slotPin(task, service, storage.source, view) && pin.nodeId === nodeId;
      if (isOther && mountOfPin(pin, storage)?.isWriter) tolerated.add(view.byName("service", pin.serviceName));
    }
    return storage.target;
  });
  if (targets.length === 0) return undefined;
  for (const other of view.tasksOfNode(nodeId)) {
    const owner = isOnNode(other) && other.status?.mounts?.database?.server && view.get("service", other.serviceId);
    if (owner && allowsMultipleWriters(owner)) tolerated.add(owner);
  }
  return create(WriterCheckSchema, {
    targets,
    toleratedServiceIds: [...tolerated].flatMap((owner) => owner?.id ?? []),
  });
}

/**
 * Brings the checks of the tasks that a node holds up to date. One that waits for a known writer is taken back, or it would
 * start while that writer restarts.
 */
export function reviewHeldTasks(tx: Transaction, nodeId: string, wall: number): void {
  for (const task of tx.tasksOfNode(nodeId)) {
    const { writerCheck: before, status } = task;
    if (!before || !status?.held || !awaitsStart(task)) continue;
    const service = tx.get("service", task.serviceId);
    if (!service) continue;
    const writerCheck = writerCheckFor(task, service, nodeId, tx);
    if (!isJob(service) && writerWaitOn(nodeId, task, service, tx)) evict(tx, task, "eviction", wall);
    else if (!writerCheck || !equals(WriterCheckSchema, before, writerCheck)) renewChecks(tx, task.id, { writerCheck });
  }
}

/**
 * Builds the check that a node runs before it starts a pinned task. The node keeps a record of each pinned directory,
 * and so notices one that has lost its files, for example because its disk is not mounted.
 */
import { posix } from "node:path";
import { create } from "@bufbuild/protobuf";
import {
  type Node,
  type PinnedDirectory,
  PinnedDirectorySchema,
  type Service,
  type StartCheck,
  StartCheckSchema,
  type Task,
  type VolumePin,
} from "#proto/docker/swarmkit/objects_pb.js";
import { Mount_BindOptions_Propagation } from "#proto/docker/swarmkit/types_pb.js";
import { nameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import type { Transaction } from "../../../../store/transaction.ts";
import {
  deviceOf,
  expandedSource,
  isBindPath,
  pinnableStorageOf,
  type TaskStorage,
} from "../../../../volumes/storage.ts";
import { awaitsStart } from "../../../common/tasks.ts";
import { referenceTo } from "../copies/advice.ts";
import { mustWriteAlone, stays } from "../../records/pinned.ts";
import { hasEverStarted } from "./pins.ts";
import { renewChecks } from "../../plan/requests.ts";
import { storedPinsOn } from "../../records/volume.ts";

function directoryOnNode(task: Task, node: Node, { source, mount }: TaskStorage, checkId = ""): PinnedDirectory {
  const expand = (text: string) => expandedSource({ ...task, nodeId: node.id }, text, node.description);
  const { nonrecursive = false, propagation = Mount_BindOptions_Propagation.RPRIVATE } = mount.bindOptions ?? {};
  return create(PinnedDirectorySchema, {
    source: isBindPath(source) ? posix.resolve("/", expand(mount.source)) : expand(mount.source),
    device: expand(deviceOf(mount)),
    checkId,
    ignoresSubmounts: nonrecursive || propagation > Mount_BindOptions_Propagation.PRIVATE,
  });
}

/** Returns the task's pinned directories as the node names them. The slots that share one also share its record. */
export function pinnedDirectories(task: Task, node: Node, pins: readonly VolumePin[]): PinnedDirectory[] {
  return pinnableStorageOf(task).flatMap((storage) => {
    const pin = pins.find(({ source, nodeId }) => source === storage.source && nodeId === node.id);
    return pin ? directoryOnNode(task, node, storage, pin.checkId) : [];
  });
}

function hasOnlyProvisionalPins(task: Task, node: Node, pins: readonly VolumePin[]): boolean {
  const sources = pinnableStorageOf(task).map(({ source }) => source);
  const name = task.serviceAnnotations?.name;
  const own = pins.filter(
    (pin) =>
      pin.serviceName === name && pin.slot === task.slot && pin.nodeId === node.id && sources.includes(pin.source),
  );
  return own.length > 0 && own.every(({ provisional }) => provisional);
}

export function startCheckFor(task: Task, service: Service, node: Node, view: Reader): StartCheck {
  const pins = storedPinsOn(pinnableStorageOf(task), view);
  return create(StartCheckSchema, {
    directories: pinnedDirectories(task, node, pins),
    needsSingleWriter: mustWriteAlone(task, service),
    isProvisional: hasOnlyProvisionalPins(task, node, pins),
    isFirstStart: !hasEverStarted(service, view),
    override: `skein service repin --force ${nameOf(service)}.${task.slot} ${referenceTo(node, view)}`,
  });
}

/** The check for a move or a backup, which must not copy an empty directory in place of a pinned volume. */
export function checkBeforeCopy(
  volumes: readonly string[],
  nodeId: string,
  swarmPins: readonly VolumePin[],
  services: readonly Service[],
): StartCheck {
  const pinsOnNode = swarmPins.filter((pin) => pin.nodeId === nodeId);
  // A service that is no longer pinned keeps its pins, but its starts do not renew the node's record.
  const pinnedNames = new Set(services.filter(stays).map(nameOf));
  const isChecked = ({ serviceName }: VolumePin) => pinnedNames.has(serviceName);
  const directories = volumes.flatMap((source) => {
    const pins = pinsOnNode.filter((pin) => pin.source === source);
    return pins[0] && pins.some(isChecked) ? { source, checkId: pins[0].checkId } : [];
  });
  return create(StartCheckSchema, { directories });
}

/**
 * Brings the check of assigned tasks up to date, after their service was pinned or unpinned, or their pin was reset.
 */
export function renewStartChecks(tx: Transaction, tasks: readonly Task[]): void {
  for (const task of tasks.filter(awaitsStart)) {
    const service = tx.get("service", task.serviceId);
    const node = tx.get("node", task.nodeId);
    const startCheck = service && node && stays(service) ? startCheckFor(task, service, node, tx) : undefined;
    if (startCheck || task.startCheck) renewChecks(tx, task.id, { startCheck, requiredVolumes: [] });
  }
}

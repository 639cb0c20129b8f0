/**
 * Implements `skein service repin`, by which the operator states which node has a slot's data. It also accepts or
 * rejects the generations that nodes claim to have without a proof (`records/proofs.ts`).
 */
import type { Node, Service, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { conflict, notFound } from "../../../../../base/errors.ts";
import { taskContainerName } from "../../../../specs/templates.ts";
import { nameOf, nodeNameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import type { Transaction } from "../../../../store/transaction.ts";
import { claimKey, KnownCopies } from "../../../../volumes/copies.ts";
import { isBindPath, pinnableStorageOf, storageName } from "../../../../volumes/storage.ts";
import { nextTaskOf } from "../../plan/tasks/task.ts";
import { stays } from "../../records/pinned.ts";
import {
  allPins,
  allPinsInForce,
  changePins,
  pinAfter,
  pinsOfName,
  pinsOn,
  storedPinsOn,
  tasksAtPin,
} from "../../records/volume.ts";
import { allows, boundBy, endOwnPins, mayRunOn, pinnedSources, pinsBinding, pinSlot, withPins } from "../pins/pins.ts";
import { isDesiredRunning, isLost, isOnNode, stateOf } from "../../../common/tasks.ts";
import { allMoves, blocksAccess } from "../../records/move.ts";
import { rememberReleased } from "../pins/release.ts";
import { bindingOf } from "../placement/binding.ts";
import { relocatePins, siteOf } from "./follow.ts";
import type { RepinRequest } from "../../../../types.ts";
import { swarmId } from "../../../../../base/id.ts";
import { renewStartChecks } from "../pins/start-checks.ts";
import { noteUnanswered } from "../placement/late-answers.ts";

export function repinSlot(tx: Transaction, { serviceId, slot, nodeId, force }: RepinRequest, wall: number): void {
  const service = tx.get("service", serviceId);
  const target = tx.get("node", nodeId);
  if (!service) throw notFound(`service ${serviceId} not found`);
  if (!target) throw notFound(`node ${nodeId} not found`);
  if (isLost(target)) throw conflict(`node ${nodeNameOf(target)} is down`);
  const pins = allPins(tx);
  const bound = stays(service) ? boundBy(pins, nameOf(service), nextTaskOf(service, slot)).flat() : [];
  const own = bound.filter((pin) => pin.serviceName === nameOf(service) && pin.slot === slot && !pin.provisional);
  if (own.length === 0) {
    chooseFirstNode(tx, service, slot, target, force);
    return;
  }
  const known = new KnownCopies(tx.all("node"), pins);
  const chosen = own.filter((pin) => pin.nodeId !== nodeId || pin.displaced);
  // The slots that share a volume share its node, and so do a service's replicas that share a bind mount.
  const isShared = (a: VolumePin, b: VolumePin) =>
    siteOf(a) === siteOf(b) && a.dataId === b.dataId && (!isBindPath(a.source) || a.serviceName === b.serviceName);
  const repinned = (pin: VolumePin): VolumePin => {
    if (!own.some((slotPin) => isShared(slotPin, pin))) return pin;
    const claims = known.claimsAgainst(pin);
    const rejectedClaims = claims.filter(({ node }) => node.id !== nodeId).map(claimKey);
    if (!chosen.some((chosenPin) => isShared(chosenPin, pin)))
      return claims.length > 0 ? { ...pin, rejectedClaims } : pin;
    const accepted = claims.find(({ node, copy }) => node.id === nodeId && !copy.tombstone)?.copy;
    const isNewer = accepted !== undefined && accepted.generation > pin.generation;
    checkSource(pin, isNewer, force, known, tx);
    const generationFloor = Math.max(pin.generationFloor, pin.generation);
    const there = { ...pinAfter.arrival(pin, nodeId, nodeNameOf(target)), rejectedClaims, generationFloor };
    if (isNewer) return { ...there, generation: accepted.generation, commitId: "", cloneNodeIds: [] };
    const copies = known.newestOf(pin).map(({ node }) => node.id);
    if (accepted || copies.includes(nodeId)) {
      return { ...there, cloneNodeIds: [...new Set([...pin.cloneNodeIds, ...copies])].filter((id) => id !== nodeId) };
    }
    checkOtherData(pin, target, force, known, tx);
    return { ...there, dataId: "", generation: 0, commitId: "", cloneNodeIds: [], staleNodeId: "" };
  };
  const changes = new Map(pins.map((pin) => [pin, repinned(pin)] as const).filter(([pin, next]) => next !== pin));
  relocatePins(tx, changes, wall);
  if (chosen.length > 0) {
    // Without --force, keep the node's record of the files: a host that has rejoined may not have mounted its disk yet.
    if (force) resetRecords(tx, chosen, nodeId);
    rememberReleased(tx, chosen);
    return;
  }
  const tasks = tx.tasksOfService(serviceId).filter((task) => task.slot === slot && isDesiredRunning(task));
  if (force) resetRecords(tx, own, nodeId);
  else if (
    changes.size === 0 &&
    tasks.some(({ status }) => status?.held && status.err.startsWith("waiting for its files"))
  ) {
    throw conflict(
      `${nodeNameOf(target)} lacks the files of ${nameOf(service)}.${slot}: add --force to start without them`,
    );
  }
}

/** Makes the node forget what it has seen in the directories of these pins, and accept what is there now. */
function resetRecords(tx: Transaction, pins: readonly VolumePin[], nodeId: string): void {
  const sources = new Set(pins.map(({ source }) => source));
  const checkId = swarmId();
  changePins(tx, storedPinsOn(pins, tx), (pin) => (pin.nodeId === nodeId ? { ...pin, checkId } : pin));
  const users = tx.tasksOfNode(nodeId).filter((task) => pinnedSources(task).some((source) => sources.has(source)));
  renewStartChecks(tx, users);
}

/** Pins a slot that waits for its first node. */
function chooseFirstNode(tx: Transaction, service: Service, slot: bigint, target: Node, force: boolean): void {
  const name = nameOf(service);
  const task = tx.tasksOfService(service.id).find((other) => other.slot === slot && isDesiredRunning(other));
  if (!stays(service) || !task || pinnedSources(task).length === 0)
    throw conflict(`${name}.${slot} is not pinned to a node`);
  if (isOnNode(task)) {
    if (task.nodeId !== target.id)
      throw conflict(`${name}.${slot} is already starting on ${nodeNameOf(tx.get("node", task.nodeId))}`);
    // The task may have followed another service's pin to a directory that has lost its files.
    if (force) resetRecords(tx, pinsBinding(task, name, tx).flat(), target.id);
    return;
  }
  const isOwn = (pin: VolumePin) => pin.serviceName === name && pin.slot === slot && pin.provisional;
  endOwnPins(tx, service, isOwn);
  if (!allows(bindingOf(task, service, tx).bound, target)) {
    throw conflict(
      `${name}.${slot} follows the pin of another service or replica that uses its volume: repin that one`,
    );
  }
  if (!mayRunOn(task, target)) {
    throw conflict(`node ${nodeNameOf(target)} does not meet the constraints of ${name}`);
  }
  const known = new KnownCopies(tx.all("node"), allPinsInForce(tx));
  const claims = withPins(pinsOn(pinnableStorageOf(task), tx), service, task, target, {}).filter(isOwn);
  for (const pin of claims) checkOtherData(pin, target, force, known, tx);
  pinSlot(tx, service, task, target);
  changePins(tx, pinsOfName(name, tx).filter(isOwn), pinAfter.choice);
  noteUnanswered(tx, name, task, tx.all("node").filter(isLost));
}

function checkSource(pin: VolumePin, isOutdated: boolean, force: boolean, known: KnownCopies, view: Reader): void {
  const storage = storageName(pin.source);
  if (allMoves(view).some((move) => blocksAccess(move, [pin.source]))) {
    throw conflict(`a move, backup or restore of ${storage} has not ended`);
  }
  if (isOutdated || pin.displaced || isLost(view.get("node", pin.nodeId))) return;
  const running = tasksAtPin(pin, view).find((task) => stateOf(task) === TaskState.RUNNING);
  if ((running || !force) && known.on(pin.nodeId, pin.source)?.status === "current") {
    throw conflict(
      `${pin.hostname} is up and has the current copy of ${storage}: use 'skein service move'. ` +
        `To use the other node's volume instead, run 'skein service stop ${pin.serviceName}', and add --force`,
    );
  }
  if (running) throw conflict(`task ${taskContainerName(running)} is running with ${storage} on ${pin.hostname}`);
}

/** Throws if the target's volume may have different data. Call this if the target has not reported the pin's data. */
function checkOtherData(pin: VolumePin, target: Node, force: boolean, known: KnownCopies, view: Reader): void {
  if (isBindPath(pin.source)) return;
  const volume = `volume ${pin.source} on ${nodeNameOf(target)}`;
  if (known.on(target.id, pin.source)?.status === "superseded") {
    throw conflict(`${volume} is superseded: once it is an old copy, 'skein old-copy restore' makes it current`);
  }
  const owner = pinsOn([pin], view).find((other) => other.nodeId === target.id && !other.displaced);
  if (force || (pin.dataId === "" && !owner)) return;
  const doubt = owner
    ? `has the data of ${owner.serviceName}.${owner.slot}`
    : `is not known to have the data of ${pin.serviceName}.${pin.slot}`;
  throw conflict(`${volume} ${doubt}: add --force to use it anyway`);
}

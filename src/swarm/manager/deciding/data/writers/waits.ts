/** Why a pinned task must not start, anywhere or on a node, because another task writes to its data. This module is pure. */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { nameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import { storageName } from "../../../../volumes/storage.ts";
import { isDesiredRunning, isOnNode, isScaledToZero } from "../../../common/tasks.ts";
import { arePeers } from "../pins/groups.ts";
import { allowsMultipleWriters, canBePinned } from "../pins/pinned.ts";
import { pinsOfName } from "../pins/pins.ts";
import { pinRecordOf } from "../pins/records.ts";
import { admission, isWriting } from "./admission.ts";
import { writeClaimsOf, hasProgram, pinnedClaimsOf } from "./programs.ts";

export const MULTIPLE_WRITERS_ADVICE = "If several writers are safe, set the label skein.placement.writers=multiple";

export const writerWaitText = (name: string, other: string, storage: string): string =>
  `waiting for service ${other}, which writes to ${storage} with the same program. ` +
  `If this service replaces it, run 'docker service rm ${other}'. ` +
  `${MULTIPLE_WRITERS_ADVICE}, or run 'skein service pin --multiple-writers ${name}'`;

function waitFor(other: Service, service: Service, source: string, view: Reader): string {
  const pin = pinsOfName(nameOf(other), view).find((candidate) => candidate.source === source);
  const storage = `${storageName(source)}${pin?.hostname ? ` on ${pin.hostname}` : ""}`;
  return writerWaitText(nameOf(service), nameOf(other), storage);
}

/** Says why the task's service is not admitted. */
export function writerWait(task: Task, service: Service, view: Reader): string | undefined {
  for (const claim of pinnedClaimsOf(task, service)) {
    const { waitsFor } = admission(service, claim, view);
    if (waitsFor) return waitFor(waitsFor, service, claim.source, view);
  }
  return undefined;
}

/**
 * Says why an admitted service's task must stay off a node: a service that was admitted for that node alone writes there,
 * or the task of one that it has replaced has yet to stop. The node would wait for that, but may be notified too late.
 */
export function writerWaitOn(nodeId: string, task: Task, service: Service, view: Reader): string | undefined {
  if (allowsMultipleWriters(service)) return undefined;
  const name = nameOf(service);
  for (const claim of pinnedClaimsOf(task, service)) {
    const result = admission(service, claim, view);
    if (result.waitsFor) continue;
    const { source, program } = claim;
    const writers = result.writers.filter((writer) => writer.program === program);
    const companions = writers.filter(({ cohort }) => cohort === result.entry.cohort);
    const pinnedThere = pinRecordOf(source, view).pins.filter((pin) => pin.nodeId === nodeId);
    const isThere = (serviceName: string) => pinnedThere.some((pin) => pin.serviceName === serviceName);
    const placed = view.tasksOfNode(nodeId).filter((other) => isOnNode(other) && hasProgram(other, program));
    for (const { serviceName } of writers.filter((writer) => !companions.includes(writer))) {
      const other = view.byName("service", serviceName);
      if (!other || allowsMultipleWriters(other)) continue;
      const wasFirst = isThere(serviceName) && !isThere(name) && isWriting(other, program, view);
      if (wasFirst || placed.some(({ serviceId }) => serviceId === other.id))
        return waitFor(other, service, source, view);
    }
    for (const other of placed) {
      const owner = view.get("service", other.serviceId);
      const otherName = owner ? nameOf(owner) : other.serviceAnnotations?.name;
      if (companions.some(({ serviceName }) => serviceName === otherName)) continue;
      if (!owner) return `waiting for the removed service ${otherName} to stop`;
      if (canBePinned(owner) && !allowsMultipleWriters(owner) && !(isDesiredRunning(other) && !isScaledToZero(owner)))
        return `waiting for the task of service ${otherName} to stop`;
    }
  }
  return undefined;
}

/** Warns if another task on the node writes to the same storage with the same program. Returns "" if none does. */
export function secondWriterWarning(task: Task, service: Service, nodeId: string, view: Reader): string {
  if (writeClaimsOf(task).length === 0 || allowsMultipleWriters(service) || !canBePinned(service)) return "";
  for (const other of view.tasksOfNode(nodeId)) {
    if (!isOnNode(other) || !isDesiredRunning(other)) continue;
    if (other.serviceId === task.serviceId && other.slot === task.slot) continue;
    const owner = view.get("service", other.serviceId);
    const source = owner && undeclaredOverlap(task, service, other, owner);
    if (owner && source) return secondWriterText(`${nameOf(owner)}.${other.slot}`, storageName(source));
  }
  return "";
}

/** Returns pinned storage that both tasks write to with one program, unless the user has said that they may. */
export function undeclaredOverlap(task: Task, service: Service, other: Task, owner: Service): string | undefined {
  if (allowsMultipleWriters(service) || allowsMultipleWriters(owner) || arePeers(service, owner)) return undefined;
  const claims = [...pinnedClaimsOf(task, service), ...pinnedClaimsOf(other, owner)];
  return claims.find(({ program }) => hasProgram(task, program) && hasProgram(other, program))?.source;
}

export const secondWriterText = (slot: string, storage: string): string =>
  `placed beside ${slot}, which writes to ${storage} with the same program. ` +
  "Two writers corrupt a database; if they are safe here, set the label skein.placement.writers=multiple";

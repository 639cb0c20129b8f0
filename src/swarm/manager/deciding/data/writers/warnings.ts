/** What the response to a service's creation or update says about other writers and waits. This module is pure. */
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import { nameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import { storageName } from "../../../../volumes/storage.ts";
import { constraintsOf, meets } from "../../scheduler/constraints.ts";
import { isGlobal, isInvalid, isScaledToZero } from "../../../common/tasks.ts";
import { canBePinned, modelTask, stays } from "../pins/pinned.ts";
import { allows, pinsOfName, sharesVolumesWithReplicas } from "../pins/pins.ts";
import { allPins, hasPinRecords } from "../pins/records.ts";
import { bindingOf } from "../placement/binding.ts";
import { areApart, isWriting } from "./admission.ts";
import { writeClaimsOf, replicasOf, writtenStorage } from "./programs.ts";
import { furtherReplicaWait, separatesReplicas } from "./replicas.ts";
import { undeclaredOverlap, writerWait } from "./waits.ts";

/** The writers that the service's tasks will not wait for, each with the storage that it writes to. */
function secondWriters(service: Service, view: Reader): string[] {
  const first = modelTask(service);
  if (isScaledToZero(service) || writeClaimsOf(first).length === 0 || !canBePinned(service)) return [];
  const others = view.all("service").flatMap((other) => {
    if (other.id === service.id || !(canBePinned(other) || isGlobal(other))) return [];
    const source = undeclaredOverlap(first, service, modelTask(other), other);
    const claim = writeClaimsOf(first).find((own) => own.source === source);
    if (!claim || !isWriting(other, claim.program, view) || areApart(service, other, claim.source, view)) return [];
    return writerWait(modelTask(other), other, view)
      ? []
      : `${nameOf(other)}, which writes to ${storageName(claim.source)}`;
  });
  const last = { ...first, slot: BigInt(replicasOf(service)) };
  const shared = last.slot > 1n && !separatesReplicas(service) && undeclaredOverlap(first, service, last, service);
  if (!shared) return others;
  const placed = pinsOfName(nameOf(service), view).filter(({ source }) => source === shared);
  if (new Set(placed.map(({ nodeId }) => nodeId)).size >= replicasOf(service)) return others;
  const { model, bound } = bindingOf(last, service, allPins(view), view);
  const nodes = view
    .all("node")
    .filter((node) => !isInvalid(node) && allows(bound, node) && meets(node, constraintsOf(first.spec) ?? []));
  const sharesNodes = sharesVolumesWithReplicas(model) || (nodes.length > 0 && replicasOf(service) > nodes.length);
  return sharesNodes ? [...others, `its own replicas, which write to ${storageName(shared)}`] : others;
}

/** Says why the service's replicas after the first would wait. */
export const scalingWait = (service: Service, view: Reader): string | undefined =>
  replicasOf(service) > 1 ? furtherReplicaWait({ ...modelTask(service), slot: 2n }, service, view) : undefined;

function unpinnedWriterWarnings(service: Service, view: Reader): string[] {
  const name = nameOf(service);
  const volumes = writtenStorage(modelTask(service)).flatMap(({ isLocalVolume, source }) =>
    isLocalVolume ? source : [],
  );
  const pin = allPins(view).findLast(({ source }) => volumes.includes(source));
  if (!canBePinned(service) || !pin || pinsOfName(name, view).length > 0) return [];
  return [
    `service ${name} is not pinned, but writes to volume ${pin.source}, to which ${pin.serviceName} is pinned on ` +
      `${pin.hostname}: it can start on another node without that data, or as a second writer`,
  ];
}

export function writerWarnings(before: Service | undefined, service: Service, view: Reader): string[] {
  if (isScaledToZero(service) || !hasPinRecords(view)) return [];
  const name = nameOf(service);
  const wait = writerWait(modelTask(service), service, view);
  if (wait) return [`service ${name} is ${wait}`];
  const scaling = scalingWait(service, view);
  if (scaling) return [`the further replicas of service ${name} are ${scaling}`];
  const known = before ? secondWriters(before, view) : [];
  const added = secondWriters(service, view).filter((writer) => !known.includes(writer));
  const apart = stays(service) && !before ? bindingOf(modelTask(service), service, allPins(view), view).warning : "";
  return [
    ...(apart ? [`service ${name} gets its own volume: ${apart}`] : []),
    ...(before || stays(service) || added.length > 0 ? [] : unpinnedWriterWarnings(service, view)),
    ...added.map(
      (writer) =>
        `service ${name} can start beside ${writer} with the same program. Two writers corrupt a database; ` +
        "if they are safe here, set the label skein.placement.writers=multiple",
    ),
  ];
}

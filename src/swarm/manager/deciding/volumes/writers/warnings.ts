/** What the response to a service's creation or update says about other writers and waits. This module is pure. */
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import { nameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import { writtenStorage } from "../../../../volumes/storage.ts";
import { isScaledToZero } from "../../../common/tasks.ts";
import { canBePinned, modelTask, replicasOf, stays } from "../../records/pinned.ts";
import { pinsOfName, pinsOn } from "../../records/volume.ts";
import { bindingOf } from "../placement/binding.ts";
import { furtherReplicaWait, separationWait } from "./replicas.ts";
import { writerWait } from "./waits.ts";

/** Says why the service's replicas after the first would wait. */
export function scalingWait(service: Service, view: Reader): string | undefined {
  if (replicasOf(service) <= 1) return undefined;
  const inSlot = (slot: bigint) => ({ ...modelTask(service), slot });
  const pinned = new Set(pinsOfName(nameOf(service), view).map(({ slot }) => slot));
  const unseparated = [...pinned]
    .filter((slot) => slot <= replicasOf(service))
    .map((slot) => separationWait(inSlot(slot), service, view));
  return furtherReplicaWait(inSlot(BigInt(replicasOf(service))), service, view) ?? unseparated.find(Boolean);
}

function unpinnedWriterWarnings(service: Service, view: Reader): string[] {
  const name = nameOf(service);
  const volumes = writtenStorage(modelTask(service)).filter(({ isLocalVolume }) => isLocalVolume);
  const pin = pinsOn(volumes, view).at(-1);
  if (!canBePinned(service) || !pin || pinsOfName(name, view).length > 0) return [];
  return [
    `service ${name} is not pinned, but writes to volume ${pin.source}, to which ${pin.serviceName} is pinned on ` +
      `${pin.hostname}: it can start on another node without that data, or as a second writer`,
  ];
}

export function writerWarnings(before: Service | undefined, service: Service, view: Reader): string[] {
  if (isScaledToZero(service)) return [];
  const name = nameOf(service);
  const binding = stays(service) ? bindingOf(modelTask(service), service, view) : undefined;
  const wait = binding && writerWait(modelTask(service), service, binding.bound, view);
  if (wait) return [`service ${name} is ${wait}`];
  const scaling = scalingWait(service, view);
  if (scaling) return [`the further replicas of service ${name} are ${scaling}`];
  if (before) return [];
  if (!binding) return unpinnedWriterWarnings(service, view);
  return binding.warning ? [`service ${name} gets its own volume: ${binding.warning}`] : [];
}

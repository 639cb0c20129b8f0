/**
 * Lets a job restore a volume before its slot has ever started, as on new hosts. The slot gets "held" pins, which have
 * no node. Like a slot that was released with `--hold`, it then starts only once a restore has succeeded. This module
 * is pure.
 */
import { create } from "@bufbuild/protobuf";
import { type Service, type Task, type VolumePin, VolumePinSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { nameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import { accessedVolumes, accessOf } from "../../../../volumes/access.ts";
import { nextTaskOf } from "../../plan/tasks/task.ts";
import { isScaledToZero } from "../../../common/tasks.ts";
import { stays } from "../../records/pinned.ts";
import { pinsOn } from "../../records/volume.ts";

/** A held pin for each of the slot's volumes that a job could restore. */
export function initialHeldPins(service: Service, slot: bigint): VolumePin[] {
  const sources = new Set(accessedVolumes(nextTaskOf(service, slot)).map(({ source }) => source));
  return [...sources].map((source) =>
    create(VolumePinSchema, { source, serviceName: nameOf(service), slot, predatesService: true }),
  );
}

/**
 * The pins of the job's volumes, with held ones for those that it restores and that have none. These go to the first slot of each
 * pinned service that mounts the volume and is kept from starting, by its replicas or by `skein.after`.
 */
export function pinsForJob(job: Task, view: Reader): readonly VolumePin[] {
  const pins = pinsOn(accessedVolumes(job), view);
  if (accessOf(job.serviceAnnotations) !== "replace") return pins;
  const unpinned = accessedVolumes(job)
    .filter(({ source, writable }) => writable && !pins.some((pin) => pin.source === source))
    .map(({ source }) => source);
  if (unpinned.length === 0) return pins;
  const held = view
    .all("service")
    .filter((service) => service.spec?.mode.case === "replicated" && stays(service))
    .filter((service) => isScaledToZero(service) || service.startHold !== "")
    .flatMap((service) => initialHeldPins(service, 1n))
    .filter(({ source }) => unpinned.includes(source));
  return held.length === 0 ? pins : [...pins, ...held];
}

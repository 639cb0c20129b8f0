/**
 * Where a job with `skein.volume.access` runs. It follows the pins of other services, and has none of its own. This
 * module is pure.
 */
import type { Task, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import type { Reader } from "../../../../store/memory.ts";
import { accessedVolumes, accessOf } from "../../../../volumes/access.ts";
import { isDesiredRunning } from "../../../common/tasks.ts";
import { isHeldPin } from "../../records/volume.ts";
import { mayRunOn } from "../pins/pins.ts";

/** Whether the pin's slot still exists. Pins remain after scaling down and after the removal of a service. */
function hasSlot({ serviceName, slot }: VolumePin, view: Reader): boolean {
  const service = view.byName("service", serviceName);
  if (!service) return false;
  const mode = service.spec?.mode;
  if (mode?.case !== "replicated" || slot <= mode.value.replicas) return true;
  return view.tasksOfService(service.id).some((task) => task.slot === slot && isDesiredRunning(task));
}

/** Leaves out the copies of a volume that no slot uses, unless the job's constraints rule out all the others. */
function withoutSpareCopies(pins: VolumePin[], job: Task, view: Reader): VolumePin[] {
  const used = pins.filter((pin) => hasSlot(pin, view));
  const mayBeMeant = ({ nodeId }: VolumePin) => !view.get("node", nodeId) || mayRunOn(job, view.get("node", nodeId));
  return used.some(mayBeMeant) ? used : pins;
}

/** The pins that say where the job's volumes are, by volume. A restore prefers those that wait for one. */
export function pinsFollowedByJob(task: Task, pins: readonly VolumePin[], view: Reader): Map<string, VolumePin[]> {
  const isRestore = accessOf(task.serviceAnnotations) === "replace";
  const followed = new Map<string, VolumePin[]>();
  for (const { source, writable } of accessedVolumes(task)) {
    const all = pins.filter((pin) => pin.source === source && !pin.provisional);
    const held = isRestore && writable ? all.filter(isHeldPin) : [];
    if (all.length > 0) followed.set(source, held.length > 0 ? held : withoutSpareCopies(all, task, view));
  }
  return followed;
}

/** The volumes whose users a job stops, or whose content it replaces. */
export function claimedVolumes(task: Task, pins: readonly VolumePin[]): string[] {
  const isRestore = accessOf(task.serviceAnnotations) === "replace";
  const isPinned = (source: string) => pins.some((pin) => pin.source === source && !pin.provisional);
  const claimed = accessedVolumes(task).filter(({ source, writable }) => isPinned(source) && (writable || !isRestore));
  return [...new Set(claimed.map(({ source }) => source))].sort();
}

/** Whether the job finds its volumes on that node or, for those that are held, may restore them there. */
export function isAccessSite(task: Task, pins: readonly VolumePin[], nodeId: string, view: Reader): boolean {
  const restored = accessOf(task.serviceAnnotations) === "replace" ? claimedVolumes(task, pins) : [];
  return [...pinsFollowedByJob(task, pins, view)].every(([volume, own]) => {
    if (!restored.includes(volume) || !own.every(isHeldPin)) return own.some((pin) => pin.nodeId === nodeId);
    // Another replica may have a volume of that name there.
    return !pins.some((pin) => pin.source === volume && pin.nodeId === nodeId);
  });
}

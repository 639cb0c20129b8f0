/** Where a job with `skein.volume.access` runs. It follows the pins of other services, and has none of its own. Pure. */
import type { Task, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { accessedVolumes, accessOf } from "../../volumes/access.ts";

/** `skein service release --hold` has detached the pin from its node. */
export const isHeldPin = (pin: VolumePin): boolean => pin.nodeId === "";

/** The pins that say where the job's volumes are, by volume. A restore prefers those that wait for one. */
export function followedPins(task: Task, pins: readonly VolumePin[]): Map<string, VolumePin[]> {
  const isRestore = accessOf(task.serviceAnnotations) === "replace";
  const followed = new Map<string, VolumePin[]>();
  for (const { source, writable } of accessedVolumes(task)) {
    const all = pins.filter((pin) => pin.source === source && !pin.provisional);
    const held = isRestore && writable ? all.filter(isHeldPin) : [];
    if (all.length > 0) followed.set(source, held.length > 0 ? held : all);
  }
  return followed;
}

/** The volumes whose users a job stops, or whose content it replaces. */
export function claimedVolumes(task: Task, pins: readonly VolumePin[]): string[] {
  const isRestore = accessOf(task.serviceAnnotations) === "replace";
  const followed = followedPins(task, pins);
  const claimed = accessedVolumes(task).filter(
    ({ source, writable }) => followed.has(source) && (writable || !isRestore),
  );
  return [...new Set(claimed.map(({ source }) => source))].sort();
}

/** Whether the job finds its volumes on that node or, for those that are held, may restore them there. */
export function isAccessSite(task: Task, pins: readonly VolumePin[], nodeId: string): boolean {
  const restored = accessOf(task.serviceAnnotations) === "replace" ? claimedVolumes(task, pins) : [];
  return [...followedPins(task, pins)].every(([volume, own]) => {
    if (!restored.includes(volume) || !own.every(isHeldPin)) return own.some((pin) => pin.nodeId === nodeId);
    // Another replica may have a volume of that name there.
    return !pins.some((pin) => pin.source === volume && pin.nodeId === nodeId);
  });
}

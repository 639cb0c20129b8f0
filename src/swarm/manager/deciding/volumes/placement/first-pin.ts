/**
 * Chooses the node for a slot of a pinned service that has no pin yet. If a node already has a volume of the right name
 * (a "copy"), the slot goes there. If there are more copies than slots, the operator has to choose. This module is
 * pure.
 */
import type { Node, Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { shown } from "../../../../../base/text.ts";
import { nameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import {
  candidateCopies,
  type CandidateCopy,
  describeCandidate,
  describeUnanswered,
  searchedVolumes,
  volumeNameOnNode,
  type VolumeSearchResult,
} from "../../../../volumes/volume-search.ts";
import { isDesiredRunning } from "../../../common/tasks.ts";
import { plainVolumes, staysByRequest } from "../../records/pinned.ts";
import { inForce, pinsOfName, pinsOn } from "../../records/volume.ts";
import { allows, mayRunOn, sharesVolumesWithReplicas } from "../pins/pins.ts";
import type { Binding } from "./binding.ts";

export interface FirstPinChoice {
  /** Why the operator has to choose. */
  readonly wait?: string;
  readonly copy?: CandidateCopy | undefined;
  readonly note?: string;
  readonly warning?: string;
  readonly unanswered?: readonly Node[];
}

/** Whether the slot has no pin of its own, and a local volume that no other slot's pin locates for it. */
export function needsVolumeSearch({ model, bound }: Binding, name: string): boolean {
  const pins = bound.flat();
  if (pins.some((pin) => pin.serviceName === name && pin.slot === model.slot)) return false;
  return searchedVolumes(model).some(({ source }) => !pins.some((pin) => pin.source === source));
}

/** Returns the slots that compete for the same copies, in their order. */
function competingSlots(task: Task, service: Service, view: Reader): bigint[] {
  // Whichever of these replicas is placed first must take the copy, because the others follow it.
  if (sharesVolumesWithReplicas(task)) return [task.slot];
  const volumeNames = (other: Task) => JSON.stringify(searchedVolumes(other).map(({ source }) => source));
  const wanted = volumeNames(view.get("task", task.id) ?? task);
  const pinned = new Set(inForce(pinsOfName(nameOf(service), view), view).map(({ slot }) => slot));
  const others = view
    .tasksOfService(service.id)
    .filter((other) => other.nodeId === "" && isDesiredRunning(other) && !pinned.has(other.slot))
    .filter((other) => volumeNames(other) === wanted);
  return [...new Set([task, ...others].map(({ slot }) => slot))].sort((a, b) => Number(a - b));
}

export function chooseFirstPin(
  { model: task, bound }: Binding,
  service: Service,
  result: VolumeSearchResult,
  view: Reader,
): FirstPinChoice {
  const pins = pinsOn(searchedVolumes(task), view);
  const found = candidateCopies(task, result, pins, view.all("cluster")[0]?.releasedVolumes ?? []).flatMap((copy) => {
    const node = view.get("node", copy.node.id);
    return node ? { ...copy, node } : [];
  });
  const candidates = found.filter(({ node }) => mayRunOn(task, node) && allows(bound, node));
  const slots = candidates.length > 0 ? competingSlots(task, service, view) : [];
  const unanswered = describeUnanswered(result);
  if (candidates.length > slots.length) {
    const copies = [shown(candidates.map(describeCandidate)), ...unanswered].join("; ");
    const repin = `skein service repin ${nameOf(service)}.${task.slot} NODE`;
    return { wait: `waiting for a choice between ${copies}. Choose the copy with '${repin}'` };
  }
  const copy = candidates[slots.indexOf(task.slot)];
  const excluded = found.filter((other) => !candidates.includes(other)).map(describeCandidate);
  const rules = bound.length > 0 ? "constraints or shared volumes" : "constraints";
  return {
    copy,
    unanswered: result.unanswered,
    note: [...(copy ? [`uses the existing ${describeCandidate(copy)}`] : []), ...unanswered].join("; "),
    warning: excluded.length > 0 ? `its ${rules} exclude the existing ${shown(excluded)}` : "",
  };
}

/**
 * The volumes that a default pin must not cover after all, because a node has them with options or another driver. Files
 * in a plain volume of that name count for more.
 */
export function volumesWithOptions(task: Task, service: Service, { answers }: VolumeSearchResult): string[] {
  const nodes = answers.filter(({ node }) => mayRunOn(task, node));
  return (staysByRequest(service) ? [] : plainVolumes(task, service)).flatMap((storage) => {
    const found = nodes.flatMap(({ node, volumes }) => volumes.get(volumeNameOnNode(task, storage, node)) ?? []);
    const isShared =
      found.some(({ hasOptions }) => hasOptions) && !found.some(({ hasOptions, files }) => files && !hasOptions);
    return isShared ? storage.mount.source : [];
  });
}

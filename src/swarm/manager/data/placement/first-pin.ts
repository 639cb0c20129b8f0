/**
 * Chooses the node for a slot of a pinned service that has no pin yet. If a node already has a volume of the right name
 * (a "copy"), the slot goes there. If there are more copies than slots, the operator has to choose. This module is
 * pure.
 */
import type { Service, Task, VolumePin, Node } from "#proto/docker/swarmkit/objects_pb.js";
import { shown } from "../../../../base/text.ts";
import { nameOf } from "../../../status/names.ts";
import type { Reader } from "../../../store/memory.ts";
import {
  type CandidateCopy,
  candidateCopies,
  describeCandidate,
  describeUnanswered,
  searchedVolumes,
  type VolumeSearchResult,
} from "../../../volumes/volume-search.ts";
import { isDesiredRunning } from "../../tasks.ts";
import { constraintsOf, meets } from "../../scheduler/constraints.ts";
import { allows, boundBy, sharesVolumesWithReplicas } from "../pins/pins.ts";

export interface FirstPinChoice {
  /** Why the operator has to choose. */
  readonly wait?: string;
  readonly copy?: CandidateCopy | undefined;
  readonly note?: string;
  readonly warning?: string;
  readonly unanswered?: readonly Node[];
}

/** Whether the slot has no pin of its own, and a local volume that no other slot's pin locates for it. */
export function needsVolumeSearch(task: Task, name: string, pins: readonly VolumePin[]): boolean {
  const bound = boundBy(pins, name, task).flat();
  if (bound.some((pin) => pin.serviceName === name && pin.slot === task.slot)) return false;
  return searchedVolumes(task).some(({ source }) => !bound.some((pin) => pin.source === source));
}

/** Returns the slots that compete for the same copies, in their order. */
function competingSlots(task: Task, service: Service, pins: readonly VolumePin[], view: Reader): bigint[] {
  // Whichever of these replicas is placed first must take the copy, because the others follow it.
  if (sharesVolumesWithReplicas(task)) return [task.slot];
  const volumeNames = (other: Task) => JSON.stringify(searchedVolumes(other).map(({ source }) => source));
  const wanted = volumeNames(task);
  const others = view
    .tasksOfService(service.id)
    .filter((other) => other.nodeId === "" && isDesiredRunning(other) && volumeNames(other) === wanted)
    .filter((other) => needsVolumeSearch(other, nameOf(service), pins));
  return [...new Set([task, ...others].map(({ slot }) => slot))].sort((a, b) => Number(a - b));
}

/**
 * Whether a copy was abandoned when its pin was released. Managers before 0.5 did not record releases, so this is
 * inferred: the swarm once pinned this copy, and a volume of the same name is pinned now.
 */
const wasLeftBehind = (volume: string, node: Node, pins: readonly VolumePin[]): boolean =>
  node.volumeCopies.some(({ name }) => name === volume) &&
  pins.some(({ source, checkId }) => source === volume && checkId === "");

export function chooseFirstPin(
  task: Task,
  service: Service,
  result: VolumeSearchResult,
  pins: readonly VolumePin[],
  view: Reader,
): FirstPinChoice {
  const bound = boundBy(pins, nameOf(service), task);
  const found = candidateCopies(task, result, pins, view.all("cluster")[0]?.releasedVolumes ?? []).flatMap((copy) => {
    const node = view.get("node", copy.node.id);
    return node && !copy.volumes.every(({ name }) => wasLeftBehind(name, node, pins)) ? { ...copy, node } : [];
  });
  const candidates = found.filter(({ node }) => meets(node, constraintsOf(task.spec) ?? []) && allows(bound, node));
  const slots = candidates.length > 0 ? competingSlots(task, service, pins, view) : [];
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

/** Which slots a service has: one for each replica, or one on each eligible node. This module is pure. */
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { stays } from "../../records/pinned.ts";
import { stateOf } from "../../../common/tasks.ts";
import { isOutdated, isUp } from "./causes.ts";
import { getsNewTask } from "../../records/eligibility.ts";
import { isInBatch, isWorking } from "../rollouts/batch.ts";
import { type OrchestratorInputs, tasksOfSlots } from "../inputs.ts";
import { slotHistory } from "../tasks/next-task.ts";
import { readSlot } from "./read-slot.ts";
import { isOccupied, type Slot, type SlotHistory, type TaskStop } from "./slot.ts";
import { removalStops } from "./stops.ts";
import { tasksBySlot } from "../tasks/task.ts";
import { isUpdatePaused } from "../../records/update-status.ts";
import { isInCrashLoop } from "../tasks/crashes.ts";
import { tasksWithLast } from "../../records/slot.ts";

/**
 * All slots of a service that is not a job. Those that it lacks are `empty`, and those that it does not need `removed`.
 */
export function readSlots(world: OrchestratorInputs): Slot[] {
  const { service, view } = world;
  const mode = service.spec?.mode;
  const placeOf = (key: string) =>
    mode?.case === "global" ? { slot: 0n, nodeId: key } : { slot: BigInt(key), nodeId: "" };
  const slots = new Map<string, Slot>();
  for (const [key, tasks] of tasksOfSlots(world)) {
    slots.set(key, readSlot(slotHistory(placeOf(key), tasks), world));
  }

  const filled = [...slots.values()].filter(({ phase }) => phase !== "empty");
  const isEmpty = (key: string) => (slots.get(key)?.phase ?? "empty") === "empty";
  const toFill = new Set<string>();
  if (mode?.case === "replicated") {
    const replicas = Number(mode.value.replicas);
    for (const number of world.volumes.precedingSlots()) {
      if (filled.length + toFill.size < replicas && isEmpty(String(number))) toFill.add(String(number));
    }
    for (let number = 1; filled.length + toFill.size < replicas; number++) {
      if (isEmpty(String(number))) toFill.add(String(number));
    }
    // A removed slot's finished tasks go with it.
    const history = filled.length > replicas ? tasksBySlot(tasksWithLast(service.id, view)) : undefined;
    for (const slot of surplus(filled, replicas, world))
      slots.set(slot.key, removed(slot, removalStops(history?.get(slot.key) ?? [])));
  } else {
    for (const node of view.all("node")) if (isEmpty(node.id) && getsNewTask(node, service)) toFill.add(node.id);
  }

  const others = [...slots.values()].filter(({ key }) => !toFill.has(key));
  return [
    ...others.map((slot) => (slot.phase === "empty" ? removed(slot, slot.stops) : slot)),
    ...[...toFill].map((key) => slots.get(key) ?? readSlot(slotHistory(placeOf(key), []), world)),
  ];
}

function removed({ key, place, tasks }: SlotHistory, stops: readonly TaskStop[]): Slot {
  return { key, place, tasks, phase: "removed", update: "none", stops };
}

/** How little a slot is worth keeping, and the node on which it serves if there is nothing wrong with it. */
function standingOf(slot: Slot, world: OrchestratorInputs): { rank: number; nodeId?: string } {
  const up = isOccupied(slot) ? [slot.current, slot.successor ?? []].flat().filter((task) => isUp(task, world)) : [];
  const serving = up.find((task) => !isInCrashLoop(task, world) && !task.status?.ending);
  if (!serving) {
    const isRestarting = isOccupied(slot) && stateOf(slot.current) < TaskState.RUNNING && isWorking(slot, world);
    return { rank: isRestarting ? 2 : up.length > 0 ? 3 : 4 };
  }
  const hasFailedRelease = isUpdatePaused(world.service) && isInBatch(slot, world) && !isOutdated(serving, world);
  return hasFailedRelease ? { rank: 1 } : { rank: 0, nodeId: serving.nodeId };
}

/**
 * The slots to remove, in this order: those that do not run, keep crashing, are restarting an earlier version, or have a
 * release that failed; then those on the fullest nodes, then the highest numbers.
 */
function surplus(filled: readonly Slot[], keep: number, world: OrchestratorInputs): Slot[] {
  if (filled.length <= keep) return [];
  const byNumber = filled.toSorted((a, b) => Number(a.place.slot - b.place.slot));
  // Volumes are pinned by slot number, and a redeployed service counts from 1.
  if (stays(world.service)) {
    const preceding = world.volumes.precedingSlots();
    const rank = ({ place }: Slot) => (preceding.includes(place.slot) ? 0 : 1);
    return byNumber.sort((a, b) => rank(a) - rank(b)).slice(keep);
  }

  const perNode = new Map<string, number>();
  const ranked = byNumber.map((slot) => {
    const { rank, nodeId } = standingOf(slot, world);
    const lowerSlotsOnNode = nodeId ? (perNode.get(nodeId) ?? 0) : 0;
    if (nodeId) perNode.set(nodeId, lowerSlotsOnNode + 1);
    return { slot, rank, lowerSlotsOnNode };
  });
  ranked.sort((a, b) => a.rank - b.rank || a.lowerSlotsOnNode - b.lowerSlotsOnNode);
  return ranked.slice(keep).map(({ slot }) => slot);
}

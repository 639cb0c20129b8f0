/** Which slots a service has: one for each replica, or one on each eligible node. This module is pure. */
import { stays } from "../../scheduler/pins.ts";
import { isUp } from "./causes.ts";
import { getsNewTask } from "./eligibility.ts";
import { isResuming, isWorking, trialTask } from "../rollouts/first-batch.ts";
import type { OrchestratorInputs } from "../inputs.ts";
import { slotHistory } from "../tasks/next-task.ts";
import { readSlot } from "./read-slot.ts";
import { isOccupied, type Slot, type SlotHistory, type TaskStop } from "./slot.ts";
import { removalStops } from "./stops.ts";
import { tasksBySlot } from "../tasks/task.ts";
import { isUpdatePaused } from "../updates/update-status.ts";

/**
 * All slots of a service that is not a job. Those that it lacks are `empty`, and those that it does not need `removed`.
 */
export function readSlots(world: OrchestratorInputs): Slot[] {
  const { service, view, wall } = world;
  const mode = service.spec?.mode;
  const placeOf = (key: string) =>
    mode?.case === "global" ? { slot: 0n, nodeId: key } : { slot: BigInt(key), nodeId: "" };
  const slots = new Map<string, Slot>();
  for (const [key, tasks] of tasksBySlot(view.tasksOfService(service.id))) {
    slots.set(key, readSlot(slotHistory(placeOf(key), tasks, wall), world));
  }

  const filled = [...slots.values()].filter(({ phase }) => phase !== "empty");
  const isEmpty = (key: string) => (slots.get(key)?.phase ?? "empty") === "empty";
  const toFill = new Set<string>();
  if (mode?.case === "replicated") {
    const replicas = Number(mode.value.replicas);
    for (let number = 1; filled.length + toFill.size < replicas; number++) {
      if (isEmpty(String(number))) toFill.add(String(number));
    }
    for (const slot of surplus(filled, replicas, world)) slots.set(slot.key, removed(slot, removalStops(slot.tasks)));
  } else {
    for (const node of view.all("node")) if (isEmpty(node.id) && getsNewTask(node, service)) toFill.add(node.id);
  }

  const others = [...slots.values()].filter(({ key }) => !toFill.has(key));
  return [
    ...others.map((slot) => (slot.phase === "empty" ? removed(slot, slot.stops) : slot)),
    ...[...toFill].map((key) => slots.get(key) ?? readSlot(slotHistory(placeOf(key), [], wall), world)),
  ];
}

function removed({ key, place, tasks, data }: SlotHistory, stops: readonly TaskStop[]): Slot {
  return { key, place, tasks, data, phase: "removed", update: "none", stops };
}

/** Whether the slot keeps crashing, or has a release that failed. Its task may be running at the moment. */
function isFailing(slot: Slot, world: OrchestratorInputs): boolean {
  if (!isOccupied(slot) || slot.successor) return false;
  return !isWorking(slot, world) || (isUpdatePaused(world.service) && trialTask(slot, world) === slot.current);
}

/**
 * The slots to remove: those that are not running or are failing first, then those on the fullest nodes, then the
 * highest numbers.
 */
function surplus(filled: readonly Slot[], keep: number, world: OrchestratorInputs): Slot[] {
  if (filled.length <= keep) return [];
  const byNumber = filled.toSorted((a, b) => Number(a.place.slot - b.place.slot));
  // Volumes are pinned by slot number, and a redeployed service counts from 1.
  if (stays(world.service)) return byNumber.slice(keep);

  const running: { slot: Slot; lowerSlotsOnNode: number }[] = [];
  const resuming: Slot[] = [];
  const failing: Slot[] = [];
  const notRunning: Slot[] = [];
  const perNode = new Map<string, number>();
  for (const slot of byNumber) {
    const serving = isOccupied(slot) && [slot.current, slot.successor].find((task) => task && isUp(task, world));
    if (!serving) {
      (isResuming(slot, world) ? resuming : notRunning).push(slot);
      continue;
    }
    if (isFailing(slot, world)) {
      failing.push(slot);
      continue;
    }
    const lowerSlotsOnNode = perNode.get(serving.nodeId) ?? 0;
    perNode.set(serving.nodeId, lowerSlotsOnNode + 1);
    running.push({ slot, lowerSlotsOnNode });
  }
  running.sort((a, b) => a.lowerSlotsOnNode - b.lowerSlotsOnNode);
  return [...running.map(({ slot }) => slot), ...resuming, ...failing, ...notRunning].slice(keep);
}

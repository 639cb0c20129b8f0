/** Brings the slots' records up to date with what has happened outside the planner. This module is pure. */
import type { SlotRecord } from "#proto/docker/swarmkit/objects_pb.js";
import { type OrchestratorInputs, tasksOfSlots } from "../inputs.ts";
import { type SlotChange, slotEnded, lastHolder, lastTaskForgotten, lastTaskEnded } from "../../records/slot.ts";
import { isOfCurrentRun } from "../../jobs/record.ts";
import { isGlobal, isOver } from "../../../common/tasks.ts";

function reconciliationOf({ key, last, turn }: SlotRecord, world: OrchestratorInputs): SlotChange | undefined {
  const { service } = world;
  const tasks = tasksOfSlots(world).get(key);
  // A removed slot's failures still count towards its update's.
  if (!last) return tasks || (turn && turn.updateId === world.rollout.update?.id) ? undefined : slotEnded;
  const holder = lastHolder(tasks ?? []);
  const isGone = !isOfCurrentRun(last, service) || (isGlobal(service) && !world.node(key));
  if (holder?.id !== last.id || isGone) return lastTaskForgotten(last);
  return isOver(holder) && !isOver(last) ? lastTaskEnded(holder) : undefined;
}

export function* reconcileRecords(world: OrchestratorInputs): Iterable<[key: string, SlotChange]> {
  for (const record of world.view.slotsOfService(world.service.id)) {
    const change = reconciliationOf(record, world);
    if (change) yield [record.key, change];
  }
}

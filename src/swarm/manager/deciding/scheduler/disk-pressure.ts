/**
 * Avoids nodes with disk pressure: they get only the tasks that no other node takes. No task stays pending because of
 * this. This module is pure.
 */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { hasDiskPressure } from "../../../status/conditions.ts";
import type { NodeInfo } from "./nodes.ts";
import { type Placed, placeTasks } from "./place.ts";

/** Like `placeTasks`, but tries the nodes without disk pressure first. */
export function placeAvoidingPressure(tasks: readonly Task[], all: NodeInfo[], now: number, allowed = all): Placed {
  const [sample] = tasks;
  if (!sample || !allowed.some(({ node }) => hasDiskPressure(node))) return placeTasks(tasks, all, now, allowed);
  // A node where the service keeps failing is worse than one that is short of space.
  const preferred = allowed.filter((info) => !hasDiskPressure(info.node) && !info.isPenalised(sample, now));
  const first = placeTasks(tasks, all, now, preferred);
  const rest = placeTasks(first.unplaced, all, now, allowed);
  return { ...rest, placements: [...first.placements, ...rest.placements] };
}

/**
 * Plans the moves that even out the spread of tasks. This module is pure. A task moves only to a node that the
 * scheduler would strictly prefer for it: by spread preferences, then by the service's tasks per node, then by all
 * tasks per node.
 */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability } from "#proto/docker/swarmkit/specs_pb.js";
import {
  Mount_Type,
  NodeStatus_State,
  PortConfig_PublishMode,
  TaskState,
  UpdateStatus_UpdateState,
} from "#proto/docker/swarmkit/types_pb.js";
import { negativeCycle } from "../../../../base/collections/graph.ts";
import { maxOf } from "../../../../base/collections/list.ts";
import { hasUnknownState, isLocalVolume, mountsOf, stateLostByMove, storageName } from "../../../volumes/storage.ts";
import type { Reader } from "../../../store/memory.ts";
import type { RebalancePlan } from "../../../types.ts";
import { stays } from "../records/pinned.ts";
import { neverRestarts } from "../records/restarts.ts";
import { isDesiredRunning, isDrained, isToMove, stateOf } from "../../common/tasks.ts";
import { type NodeInfo, NodeSet } from "./nodes.ts";
import { compareLoads, type NeutralMove, Spread } from "./spread.ts";

const { UPDATING, PAUSED, ROLLBACK_STARTED, ROLLBACK_PAUSED } = UpdateStatus_UpdateState;

/** Why none of a service's tasks is moved; undefined if they may be. */
function reasonToKeep(service: Service, tasks: readonly Task[], view: Reader): string | undefined {
  const local = tasks.flatMap(mountsOf).find((mount) => mount.type === Mount_Type.BIND || isLocalVolume(mount));
  if (local) return `it uses ${local.source === "" ? "an anonymous volume" : storageName(local.source)}`;
  const lost = tasks.map(stateLostByMove).find(Boolean);
  if (lost) return `it uses ${lost}`;
  if (tasks.some((task) => stateOf(task) === TaskState.RUNNING && hasUnknownState(task))) {
    return "it has a task on a node that does not report the image's volumes";
  }
  if (stays(service)) return "it is pinned";
  if (service.spec?.endpoint?.ports.some(({ publishMode }) => publishMode === PortConfig_PublishMode.HOST)) {
    return "it publishes a port in host mode";
  }
  if (tasks.some(neverRestarts)) return "its restart condition is none";
  const state = service.updateStatus?.state;
  if (state === UPDATING || state === ROLLBACK_STARTED) return "it is being updated";
  if (state === PAUSED || state === ROLLBACK_PAUSED) return "its update is paused";
  const isMoving = tasks.some((task) => isToMove(task) || isDrained(view.get("node", task.nodeId)));
  return isMoving ? "its tasks are being moved already" : undefined;
}

/**
 * Greedy moves can exceed the minimum. Rotates tasks among nodes while that leaves the spread as even as it is and
 * saves a move, as in a minimum-cost flow.
 */
function minimizeMoves(spreads: readonly Spread[], active: readonly NodeInfo[]): void {
  const sources = new Set(active);
  for (;;) {
    const cheapest = new Map<string, NeutralMove>();
    for (const spread of spreads) {
      for (const move of spread.neutralMoves()) {
        const key = `${move.from.node.id} ${move.to.node.id}`;
        if (sources.has(move.from) && move.cost < (cheapest.get(key)?.cost ?? Infinity)) cheapest.set(key, move);
      }
    }
    // A rotation may also take a task from a fullest node and end at one that has one task fewer.
    const most = maxOf(
      active.map(({ desired }) => desired),
      0,
    );
    const exchanges = active.flatMap((from) =>
      active.flatMap((to) =>
        to.desired === most && from.desired === most - 1 ? { from, to, cost: 0, spread: undefined } : [],
      ),
    );
    const cycle = negativeCycle([...cheapest.values(), ...exchanges]);
    if (!cycle) return;
    for (const { spread, from, to } of cycle) spread?.move(from, to);
  }
}

export function planRebalance(view: Reader): RebalancePlan {
  const nodes = NodeSet.of(view);
  const active = nodes
    .all()
    .filter(
      ({ node }) =>
        node.status?.state === NodeStatus_State.READY && node.spec?.availability === NodeSpec_Availability.ACTIVE,
    );
  const kept: RebalancePlan["kept"] = [];
  const spreads = view.all("service").flatMap((service) => {
    if (service.spec?.mode.case !== "replicated") return [];
    const tasks = view.tasksOfService(service.id).filter(isDesiredRunning);
    const running = tasks.filter((task) => stateOf(task) === TaskState.RUNNING).sort((a, b) => Number(a.slot - b.slot));
    const [sample] = running;
    if (!sample) return [];
    const reason = reasonToKeep(service, tasks, view);
    if (reason !== undefined) kept.push({ serviceId: service.id, reason });
    return reason === undefined ? new Spread(service, sample, running, nodes) : [];
  });
  spreads.sort((a, b) => Number(a.interrupts) - Number(b.interrupts));

  // Always take from the fullest node, so that no node gives away a task and then needs another.
  for (const spread of spreads) {
    const fullest = () =>
      active
        .filter((info) => spread.tasks.get(info)?.length)
        .sort((a, b) => compareLoads(spread.load(b), spread.load(a)));
    while (fullest().some((from) => spread.moveFrom(from, false)));
  }
  const fullest = () => active.toSorted((a, b) => b.desired - a.desired);
  while (fullest().some((from) => spreads.some((spread) => spread.moveFrom(from, true))));
  minimizeMoves(spreads, active);
  return { moves: spreads.flatMap((spread) => spread.moves()), kept };
}

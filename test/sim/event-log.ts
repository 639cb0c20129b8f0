/** Writes the changes of the store and of the containers to a run's log. */
import { SlotTurn_State, VolumeMove_Phase } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability } from "#proto/docker/swarmkit/specs_pb.js";
import { NodeStatus_State, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import type { StoreChange } from "../../src/swarm/store/store.ts";
import { type Observer, reasonOf, stateOf, taskName } from "./invariants/observer.ts";

export function describeChange({ kind, action, object }: StoreChange): string {
  if (kind === "task") {
    const state =
      action === "remove" ? "deleted" : `${TaskState[stateOf(object)]}, desired ${TaskState[object.desiredState]}`;
    return `task ${taskName(object)} v${object.specVersion?.index} on ${object.nodeId || "no node"}: ${state} ${reasonOf(object)}`;
  }
  if (kind === "node") {
    if (action === "remove") return `node ${object.id}: deleted`;
    return `node ${object.id}: ${NodeStatus_State[object.status?.state ?? 0]} ${NodeSpec_Availability[object.spec?.availability ?? 0]}`;
  }
  if (kind === "cluster" || kind === "pin") {
    const pins = (kind === "pin" ? object.pins : object.volumePins).map(
      (pin) =>
        `${pin.serviceName}.${pin.slot} ${pin.dataId.slice(0, 4)}/${pin.generation} ${pin.displaced ? "not " : ""}on ${pin.nodeId}`,
    );
    if (kind === "cluster") return `cluster: ${action} ${pins.join(", ")}`;
    const writers = object.pins.flatMap(({ serviceName, slot, mounts }) =>
      mounts.flatMap(({ isWriter, server }) => (isWriter ? `${serviceName}.${slot} ${server}` : [])),
    );
    return `pins of ${object.source}: ${action} ${pins.join(", ")}; writers ${writers.join(", ")}`;
  }
  if (kind === "slot") {
    const { serviceId, key, last, turn } = object;
    return `slot ${serviceId.slice(0, 4)}.${key}: ${action}, last ${last ? taskName(last) : "none"}, turn ${SlotTurn_State[turn?.state ?? 0]}`;
  }
  const detail =
    kind === "service" ? `v${object.specVersion?.index} ${object.updateStatus?.message ?? object.startHold}` : "";
  return `${kind} ${object.spec?.annotations?.name}: ${action} ${detail}`;
}

export function logEvents(swarm: Observer): void {
  const { cluster } = swarm;
  cluster.changes.on((change) => cluster.record(describeChange(change)));
  cluster.points.on((point) => cluster.record(`POINT ${point}`));
  const seen = new Map<string, string>();
  cluster.changes.on(({ kind, object }) => {
    for (const move of kind === "cluster" ? object.volumeMoves : []) {
      const ended = `${move.targetEnded ? ", target ended" : ""}${move.sourceEnded ? ", source ended" : ""}`;
      const state = `stored ${VolumeMove_Phase[move.phase]}, pass ${move.pass}${ended} ${move.error}`.trim();
      if (seen.get(move.id) === state) continue;
      seen.set(move.id, state);
      cluster.points.emit(state);
    }
  });
  cluster.containerEvents.on(({ action, container }) => {
    const { host, image, health, exitCode } = container;
    const details: Record<string, unknown> = { start: `build ${image.build}`, health_status: health, die: exitCode };
    cluster.record(`container ${taskName(swarm.taskOf(container))} on ${host}: ${action} ${details[action] ?? ""}`);
  });
}

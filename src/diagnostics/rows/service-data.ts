/**
 * Computes the fields of a service's row that concern its stored data: whether the service is pinned to the nodes that
 * have its volumes, and whether a slot cannot start or be updated because of such a node. Pure.
 */
import type { Node, Service, Task, VolumeMove, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability } from "#proto/docker/swarmkit/specs_pb.js";
import {
  dataWait,
  excludedData,
  mountedPins,
  type PinInputs,
} from "../../swarm/manager/deciding/volumes/pins/excluded-data.ts";
import { stays } from "../../swarm/manager/deciding/records/pinned.ts";
import { isDesiredRunning, isJob, isLost, isRefused } from "../../swarm/manager/common/tasks.ts";
import { isUnderWay } from "../../swarm/manager/deciding/records/move.ts";
import { isHeldPin } from "../../swarm/manager/deciding/records/volume.ts";
import { nameOf, nodeNameOf, nodeReference } from "../../swarm/status/names.ts";
import type { ControlApi } from "../../swarm/types.ts";
import { ownsItsVolumes } from "../../swarm/volumes/stateful-slots.ts";
import { anonymousPaths, isStateful } from "../../swarm/volumes/storage.ts";
import type { DataWaitRow, ServiceRow } from "./types.ts";

export type VolumeRecords = { readonly moves: readonly VolumeMove[]; readonly pins: readonly VolumePin[] };

/** With a name, the pins are only those of that service. */
export const volumeRecordsOf = (
  control: Pick<ControlApi, "cluster" | "pins">,
  serviceName?: string,
): VolumeRecords => ({
  moves: control.cluster().volumeMoves,
  pins: control.pins(serviceName),
});

export function serviceData(
  service: Service,
  tasks: readonly Task[],
  lookups: {
    node(id: string): Node | undefined;
    nodes(): readonly Node[];
    volumes(serviceName: string): VolumeRecords;
  },
): Pick<ServiceRow, "data" | "dataWait" | "anonymousPaths"> {
  if (!stays(service)) {
    const hasState = tasks.some((task) => isDesiredRunning(task) && isStateful(task)) && ownsItsVolumes(service);
    return hasState ? { data: "unpinned" } : {};
  }
  const { moves, pins } = lookups.volumes(nameOf(service));
  const world = { service, moves, pins: () => pins, node: lookups.node, nodes: lookups.nodes };
  const waits = isJob(service) ? [] : tasks.filter(isDesiredRunning).flatMap((task) => waitOf(task, world) ?? []);
  // A slot that is down matters more than one whose update waits.
  const [first] = waits.sort((a, b) => Number(a.cause === "update") - Number(b.cause === "update") || a.slot - b.slot);
  const paths = [...new Set(tasks.filter(isDesiredRunning).flatMap(anonymousPaths))];
  return { data: "pinned", ...(paths.length > 0 && { anonymousPaths: paths }), ...(first && { dataWait: first }) };
}

/** Explains why a pinned task cannot be scheduled or updated, if the location of its data is the reason. */
function waitOf(
  task: Task,
  world: PinInputs & Pick<VolumeRecords, "moves"> & { nodes(): readonly Node[] },
): DataWaitRow | undefined {
  const slot = Number(task.slot);
  const waiting = dataWait(task, world);
  if (!isRefused(task)) return waiting && { slot, node: nodeNameOf(waiting.node), cause: "update" };
  for (const pin of mountedPins(task.slot, world)) {
    // Do not report a volume that is being moved, because the operator has already acted.
    const isMoving = world.moves.some((move) => isUnderWay(move) && move.volumes.includes(pin.source));
    if (pin.provisional || isMoving) continue;
    const node = world.node(pin.nodeId);
    const name = nodeNameOf(node) || pin.hostname;
    const isAmbiguous = nodeReference(pin.nodeId, name, world.nodes()) !== name;
    const place = { slot, node: name, ...(isAmbiguous && { nodeId: pin.nodeId }) };
    if (isHeldPin(pin)) return { ...place, cause: "held" };
    if (pin.displaced || isLost(node)) return { ...place, cause: "lost" };
    if (node?.spec?.availability !== NodeSpec_Availability.ACTIVE) return { ...place, cause: "inactive" };
    if (!waiting && excludedData(task.slot, world).some((excluded) => excluded.pin === pin))
      return { ...place, cause: "excluded" };
  }
  return undefined;
}

/**
 * Handles an update whose constraints exclude the node that has a pinned slot's data. The new task could run nowhere,
 * so the slot keeps its version on that node until the operator moves the data or releases the pin. This module is
 * pure.
 */
import type { Node, Service, Task, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import type { TaskSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { memoize } from "../../../../../base/collections/memo.ts";
import { nameOf, nodeNameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import { storageName } from "../../../../volumes/storage.ts";
import { constraintsOf, meets } from "../../records/constraints.ts";
import { modelTask, stays } from "../../records/pinned.ts";
import { pinsOfName } from "../../records/volume.ts";
import { pinnedSources } from "./pins.ts";
import { hasStarted, isDesiredRunning, isJob } from "../../../common/tasks.ts";

export interface PinInputs {
  readonly service: Service;
  readonly node: (id: string) => Node | undefined;
  /** At least those of the service. */
  readonly pins: () => readonly VolumePin[];
}

export const pinInputs = (service: Service, view: Reader): PinInputs => ({
  service,
  pins: () => pinsOfName(nameOf(service), view),
  node: (id) => view.get("node", id),
});

export interface ExcludedData {
  readonly pin: VolumePin;
  readonly node: Node;
  /** The service's constraints that the node does not meet. */
  readonly constraints: readonly string[];
}

const pinsBySlot = memoize((pins: readonly VolumePin[]) =>
  Map.groupBy(pins, ({ serviceName, slot }) => `${serviceName}.${slot}`),
);

/** The slot's own pins, limited to the storage that the service's current spec mounts. */
export function mountedPins(slot: bigint, { service, pins: known }: PinInputs): VolumePin[] {
  const pins = pinsBySlot(known()).get(`${nameOf(service)}.${slot}`);
  if (!pins) return [];
  const sources = pinnedSources({ ...modelTask(service), slot });
  return pins.filter(({ source }) => sources.includes(source));
}

function unmetConstraints(spec: TaskSpec | undefined, node: Node): string[] {
  const parsed = constraintsOf(spec) ?? [];
  return (spec?.placement?.constraints ?? []).filter((_, at) => !meets(node, parsed.slice(at, at + 1)));
}

/** The slot's data on nodes that the service's constraints exclude. */
export function excludedData(slot: bigint, world: PinInputs): ExcludedData[] {
  const spec = world.service.spec?.task;
  if (!spec?.placement?.constraints.length || !stays(world.service)) return [];
  return mountedPins(slot, world).flatMap((pin) => {
    const node = world.node(pin.nodeId);
    const constraints = node ? unmetConstraints(spec, node) : [];
    return node && constraints.length > 0 ? { pin, node, constraints } : [];
  });
}

/**
 * The excluded data that makes the update of the task's slot wait, if any. If the task already has the unmet
 * constraints, then the node has changed rather than the spec, and the constraint enforcer evicts the task.
 */
export function dataWait(task: Task, world: PinInputs): ExcludedData | undefined {
  if (isJob(world.service) || task.desiredState >= TaskState.REMOVE) return undefined;
  return excludedData(task.slot, world).find(
    ({ pin, constraints }) =>
      (task.nodeId === "" || task.nodeId === pin.nodeId) &&
      (!pin.provisional || hasStarted(task)) &&
      constraints.some((constraint) => !task.spec?.placement?.constraints.includes(constraint)),
  );
}

/** Whether the task's slot was released from its data while the spec has a constraint that the task lacks. */
export function isReleasedForUpdate(task: Task, { service, pins: known }: PinInputs): boolean {
  if (!stays(service) || task.slot === 0n || pinnedSources(task).length === 0) return false;
  const pins = pinsBySlot(known()).get(`${nameOf(service)}.${task.slot}`);
  if (pins?.some(({ nodeId }) => nodeId !== "")) return false;
  const own = task.spec?.placement?.constraints ?? [];
  return (service.spec?.task?.placement?.constraints ?? []).some((constraint) => !own.includes(constraint));
}

/** The tasks that keep their version because the new constraints exclude the node with their data. */
export function tasksKeptWithData(service: Service, view: Reader): Task[] {
  if (!stays(service)) return [];
  const world = pinInputs(service, view);
  return view.tasksOfService(service.id).filter((task) => isDesiredRunning(task) && dataWait(task, world));
}

/**
 * The constraints for the task's replacement while the update waits: those of the task that the data's node meets. The
 * task may still carry others that its service dropped long ago.
 */
export function constraintsWithData(task: Task, world: PinInputs): string[] | undefined {
  const wait = dataWait(task, world);
  if (!wait) return undefined;
  const unmet = unmetConstraints(task.spec, wait.node);
  return (task.spec?.placement?.constraints ?? []).filter((constraint) => !unmet.includes(constraint));
}

/** Whether a volume move has taken the data of a pending task to a node that only the service's spec allows. */
export function cannotFollowData(task: Task, world: PinInputs): boolean {
  if (task.nodeId !== "" || !stays(world.service)) return false;
  return mountedPins(task.slot, world).some(({ moved, nodeId }) => {
    const node = moved && world.node(nodeId);
    return node && unmetConstraints(task.spec, node).length > 0 && excludedData(task.slot, world).length === 0;
  });
}

export const exclusionText = ({ pin, node, constraints }: ExcludedData): string =>
  `${storageName(pin.source)} is on ${nodeNameOf(node)}, which does not meet ${constraints.join(" and ")}`;

export function dataWaitText(task: Task, world: PinInputs): string | undefined {
  const wait = dataWait(task, world);
  return wait && `waiting for ${nameOf(world.service)}.${task.slot} to be moved or released: ${exclusionText(wait)}`;
}

/**
 * Warnings for the client that changes or pins a service, if its tasks might wait or use the wrong copy of a volume. A
 * pinned service keeps each slot on the node that has the slot's volumes.
 */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { shown } from "../../base/text.ts";
import { systemClock } from "../../base/time/clock.ts";
import { nextTaskOf } from "../../swarm/manager/orchestrator/tasks/task.ts";
import { constraintsOf, meets } from "../../swarm/manager/scheduler/constraints.ts";
import { allows, boundBy, canBePinned, stays } from "../../swarm/manager/data/pins/pins.ts";
import {
  allowsMultipleWriters,
  commonMount,
  commonStorage,
  modelTask,
  needsSingleWriter,
  twinWait,
  writtenStorage,
} from "../../swarm/manager/data/writers/writers.ts";
import { isDesiredRunning, isInvalid, isJob, isOnNode, isOver } from "../../swarm/manager/tasks.ts";
import { isScaledToZero } from "../../swarm/manager/data/moves/first-restore.ts";
import { nameOf } from "../../swarm/status/names.ts";
import type { ControlApi } from "../../swarm/types.ts";
import { storageName } from "../../swarm/volumes/storage.ts";
import { moveNodesOf } from "../../swarm/volumes/move-nodes.ts";
import {
  candidateCopies,
  describeCandidate,
  searchedVolumes,
  searchVolumes,
} from "../../swarm/volumes/volume-search.ts";
import type { SwarmApi } from "./lookup.ts";

function waitWarnings(service: Service, control: ControlApi): string[] {
  const { volumePins, twinPairs } = control.cluster();
  const tasks = Map.groupBy(control.tasks(), ({ serviceId }) => serviceId);
  const wait = twinWait(modelTask(service), service, {
    pins: volumePins,
    pairs: twinPairs,
    services: () => control.services(),
    tasks: (serviceId) => tasks.get(serviceId) ?? [],
    nodes: () => control.nodes(),
    node: (id) => control.node(id),
  });
  return wait ? [`service ${nameOf(service)} is ${wait}`] : [];
}

/** A service that is not pinned does not wait for its twin. */
function overlapWarnings(service: Service, control: ControlApi): string[] {
  if (stays(service) || !canBePinned(service) || allowsMultipleWriters(service)) return [];
  return control.cluster().twinPairs.flatMap(({ firstId, secondId, sideBySide }) => {
    const twin = secondId === service.id && !sideBySide && control.service(firstId);
    const source = twin && needsSingleWriter(twin) && commonMount(modelTask(service), modelTask(twin));
    if (!source) return [];
    return (
      `service ${nameOf(service)} is not pinned, so it does not wait for ${nameOf(twin)}, which writes to ` +
      `${storageName(source)} with the same program: it can start on another node without that data, or as a second ` +
      "writer. Two writers corrupt a database; scale one of the services to 0"
    );
  });
}

/** The second writers that a pinned service's tasks will not wait for, each with the storage that it writes to. */
function secondWriters(service: Service, control: ControlApi): string[] {
  if (!needsSingleWriter(service) || isScaledToZero(service)) return [];
  const mode = service.spec?.mode;
  const replicas = mode?.case === "replicated" ? mode.value.replicas : 1n;
  const first = nextTaskOf(service, 1n);
  const last = nextTaskOf(service, replicas);
  const nodesFor = (task: Task) => {
    const bound = boundBy(control.cluster().volumePins, nameOf(service), task);
    const constraints = constraintsOf(task.spec) ?? [];
    return control.nodes().filter((node) => !isInvalid(node) && allows(bound, node) && meets(node, constraints));
  };
  const nodes = new Set([...nodesFor(first), ...nodesFor(last)].map(({ id }) => id));
  const placed = control.tasks().filter((task) => task.nodeId !== "" && isDesiredRunning(task) && !isOver(task));
  const placedServices = new Set(placed.flatMap((task) => (commonStorage(first, task) ? task.serviceId : [])));
  // One deploy may create or change both services, and the first has no task with the mount yet.
  const due = control
    .services()
    .filter((other) => !placedServices.has(other.id) && !isJob(other) && !isScaledToZero(other));
  // A task that an update replaces writes until it has stopped. The node itself waits for one that is removed.
  const stopping = control.tasks().filter((task) => task.desiredState === TaskState.SHUTDOWN && isOnNode(task));
  const neighbours = [...placed, ...stopping].filter(({ nodeId }) => nodes.has(nodeId));
  const found = new Map<string, string>();
  for (const other of [...neighbours, ...due.map((other) => modelTask(other))]) {
    const source = other.serviceId === service.id ? undefined : commonStorage(first, other);
    const owner = source === undefined ? undefined : control.service(other.serviceId);
    if (!source || !owner || allowsMultipleWriters(owner)) continue;
    found.set(owner.id, `${nameOf(owner)}, which writes to ${storageName(source)}`);
  }
  const mustShareNodes = nodes.size > 0 && replicas > nodes.size && first.spec?.placement?.maxReplicas !== 1n;
  const shared = mustShareNodes ? commonStorage(first, last) : undefined;
  return [...found.values(), ...(shared ? [`its own replicas, which write to ${storageName(shared)}`] : [])];
}

/** Warns of the second writers that the change from `before` has added. A wait has its own warning. */
export function secondWriterWarnings(before: Service | undefined, service: Service, control: ControlApi): string[] {
  const known = before ? secondWriters(before, control) : [];
  const added = secondWriters(service, control).filter((writer) => !known.includes(writer));
  if (added.length === 0 || waitWarnings(service, control).length > 0) return [];
  return added.map(
    (writer) =>
      `service ${nameOf(service)} can start beside ${writer} with the same program. Two writers corrupt a database; ` +
      "if they are safe here, set the label skein.placement.writers=multiple",
  );
}

/** Warns if an updated service must wait for its twin, or may start beside it. */
export function twinWarnings(service: Service, control: ControlApi): string[] {
  const isPaired = control
    .cluster()
    .twinPairs.some(({ firstId, secondId }) => [firstId, secondId].includes(service.id));
  if (!isPaired || isScaledToZero(service)) return [];
  return [...overlapWarnings(service, control), ...waitWarnings(service, control)];
}

/** Warns if a new service writes to another service's pinned volume, must wait before it starts, or inherits a pin. */
export function firstStartWarnings(service: Service, control: ControlApi): string[] {
  const pins = control.cluster().volumePins;
  const overlaps = overlapWarnings(service, control);
  if (overlaps.length > 0) return overlaps;
  if (!canBePinned(service) || (pins.length === 0 && !stays(service))) return [];
  const name = nameOf(service);
  const task = nextTaskOf(service, 1n);
  if (!stays(service)) {
    const volumes = writtenStorage(task).flatMap(({ isLocalVolume, source }) => (isLocalVolume ? source : []));
    const pin = pins.findLast(({ source }) => volumes.includes(source));
    if (!pin || pins.some(({ serviceName }) => serviceName === name)) return [];
    return [
      `service ${name} is not pinned, but writes to volume ${pin.source}, to which ${pin.serviceName} is pinned on ` +
        `${pin.hostname}: it can start on another node without that data, or as a second writer`,
    ];
  }
  const warnings = waitWarnings(service, control);
  if (service.pinned && (warnings.length > 0 || pins.some((pin) => pin.serviceName === name && pin.inherited))) {
    warnings.push(
      `service ${name} is pinned, because it continues a pinned service with the same program and mount; \`skein service unpin ${name}\` ends that`,
    );
  }
  return warnings;
}

/**
 * Warns if a change has just pinned a service, and other copies of its volumes exist. The tasks are pinned where they
 * run, although another copy may hold the data that the user wants.
 */
export async function otherVolumeWarnings(
  api: SwarmApi,
  control: ControlApi,
  before: Service,
  service: Service,
): Promise<string[]> {
  if (stays(before) || !stays(service)) return [];
  const name = nameOf(service);
  const { volumePins, releasedVolumes } = control.cluster();
  const slots = new Set(volumePins.flatMap((pin) => (pin.serviceName === name ? pin.slot : [])));
  const tasks = [...slots].map((slot) => nextTaskOf(service, slot)).filter((task) => searchedVolumes(task).length > 0);
  if (tasks.length === 0) return [];
  const { caller } = (api.moveNodes ?? moveNodesOf)(control);
  const result = await searchVolumes(tasks, control.nodes(), caller, api.clock ?? systemClock);
  const copies = tasks.flatMap((task) => candidateCopies(task, result, volumePins, releasedVolumes));
  if (copies.length === 0) return [];
  return [
    `service ${name} stays where it is, but there is also ${shown([...new Set(copies.map(describeCandidate))])}. To use ` +
      `such a copy, scale the service to 0 and run 'skein service repin --force ${name}.SLOT NODE'`,
  ];
}

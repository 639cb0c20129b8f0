/**
 * The warnings that a client gets when a service becomes pinned to the nodes of its data, stops being pinned, or has
 * placement constraints that exclude those nodes.
 */
import type { Service, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import {
  dataWait,
  excludedData,
  exclusionText,
  mountedPins,
  type PinInputs,
} from "../manager/deciding/volumes/pins/excluded-data.ts";
import { canBePinned, modelTask, pinnedBy, stays, isPinTurnedOff } from "../manager/deciding/records/pinned.ts";
import { isDesiredRunning, hasStarted } from "../manager/common/tasks.ts";
import { nameOf, nodeNameOf } from "../status/names.ts";
import type { ControlApi } from "../types.ts";
import { isBindPath, pinnableStorageOf, storageName } from "./storage.ts";
import { anonymousDataWarnings, leftDataWarnings } from "./left-data.ts";
import { KnownCopies } from "./copies.ts";

/** The number of warnings is limited, because a service may have thousands of slots. */
const MAX_WARNINGS = 10;

/** The state before a change. There is no service before its creation. */
interface Before {
  readonly service?: Service;
  readonly pins: readonly VolumePin[];
}

const withoutPin = (name: string): string =>
  `so it can start on another node without its data. For a pin that no deploy removes, run: skein service pin ${name}`;

export function lostPinWarning(before: Service, after: Service): string | undefined {
  if (!pinnedBy(before).includes("label") || stays(after) || after.unpinned || !canBePinned(after)) return undefined;
  if (pinnableStorageOf(modelTask(after)).length === 0) return undefined;
  const name = nameOf(after);
  return `service ${name} is no longer pinned: it lost the label skein.placement.stay=true, ${withoutPin(name)}`;
}

/** Returns the pins of all the service's slots, for the storage that the service currently mounts. */
export function pinsOfService(world: PinInputs): VolumePin[] {
  const name = nameOf(world.service);
  const slots = new Set(world.pins().flatMap((pin) => (pin.serviceName === name ? pin.slot : [])));
  return [...slots].sort((a, b) => Number(a - b)).flatMap((slot) => mountedPins(slot, world));
}

/** Returns all warnings about the service's data. Call it after the change that resulted in `service`. */
export function dataWarnings(before: Before, service: Service, control: ControlApi): string[] {
  const name = nameOf(service);
  const world: PinInputs = { service, pins: () => control.pins(name), node: (id) => control.node(id) };
  const left = leftDataWarnings(before.service, service, control.pins(name));
  if (!stays(service)) {
    if (before.service) return [lostPinWarning(before.service, service) ?? [], left.slice(0, MAX_WARNINGS)].flat();
    const wasPinned = canBePinned(service) && !isPinTurnedOff(service) && pinsOfService(world).length > 0;
    return wasPinned ? [`service ${name} is not pinned, unlike an earlier one of its name, ${withoutPin(name)}`] : [];
  }
  const isNew = before.service && !stays(before.service);
  const warnings = [
    ...left,
    ...anonymousDataWarnings(service, control.tasks()),
    ...(isNew ? otherCopies(before, world, control) : []),
    ...exclusions(world, control),
  ];
  if (warnings.length <= MAX_WARNINGS) return warnings;
  return [
    ...warnings.slice(0, MAX_WARNINGS),
    `service ${name} has ${warnings.length - MAX_WARNINGS} more such warnings`,
  ];
}

const tasksBySlot = ({ id }: Service, control: ControlApi) =>
  Map.groupBy(
    control.tasks().filter(({ serviceId }) => serviceId === id),
    ({ slot }) => slot,
  );

function exclusions(world: PinInputs, control: ControlApi): string[] {
  const slots = new Set(pinsOfService(world).map(({ slot }) => slot));
  const excluded = [...slots].flatMap((slot) => excludedData(slot, world).slice(0, 1));
  if (excluded.length === 0) return [];
  const tasks = tasksBySlot(world.service, control);
  const mode = world.service.spec?.mode;
  return excluded.flatMap((data) => {
    const { serviceName, slot, source, provisional } = data.pin;
    const own = tasks.get(slot)?.filter(isDesiredRunning) ?? [];
    const waits = own.some((task) => dataWait(task, world));
    const isScaledAway = mode?.case === "replicated" && slot > mode.value.replicas && own.length === 0;
    if (isScaledAway || (provisional && !waits)) return [];
    const name = `${serviceName}.${slot}`;
    const state = waits ? `the update of ${name} is waiting, and its task stays as it is` : `${name} cannot start`;
    const move = isBindPath(source) ? "" : `, or take the data along with 'skein service move ${name}'`;
    const release = `'skein service release ${name}' starts it without the data`;
    return `${state}: ${exclusionText(data)}. Change the constraints${move}; ${release}`;
  });
}

/** Warns if a service that was just pinned may be pinned to the wrong copy of its data. */
function otherCopies(before: Before, world: PinInputs, control: ControlApi): string[] {
  const pins = pinsOfService(world);
  const tasks = tasksBySlot(world.service, control);
  const known = new KnownCopies(control.nodes(), control.pins());
  // Replicas on several nodes each have a volume of the same name.
  const inUse = new Set(pins.map(({ nodeId, source }) => `${nodeId} ${source}`));
  return pins.flatMap(({ serviceName, slot, source, hostname, provisional }) => {
    const own = tasks.get(slot) ?? [];
    const pinnedEarlier = mountedPins(slot, { ...world, pins: () => before.pins }).filter(
      (pin) => pin.source === source && !pin.provisional,
    );
    const usedEarlier = own.flatMap(({ predecessor }) => (predecessor?.sources.includes(source) ? predecessor : []));
    const nodeIds = new Set([
      ...[...pinnedEarlier, ...usedEarlier].map(({ nodeId }) => nodeId),
      ...known.named(source).map(({ node }) => node.id),
    ]);
    const others = [...nodeIds]
      .flatMap((id) => (inUse.has(`${id} ${source}`) ? [] : (world.node(id) ?? [])))
      .filter(({ volumeCopies }) => !volumeCopies.some(({ name, tombstone }) => name === source && tombstone));
    const name = `${serviceName}.${slot}`;
    const data = `${storageName(source)} on ${hostname}`;
    if (others.length > 0) {
      const nodes = others.map(nodeNameOf).join(" and ");
      return `${name} is pinned to ${data}, but another copy was seen on ${nodes}: check which has the data that you need`;
    }
    if (provisional || own.some(hasStarted)) return [];
    return `${name} has no task that has run, so its earlier pin to ${data} applies: check that it has used no other node since`;
  });
}

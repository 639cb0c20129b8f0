/**
 * Pins the services that a default pin covers where they serve, lists the writers that have run, and moves the pins out
 * of the cluster object. The records count only once the last write has cleared that, so each pass derives them again.
 */
import { create, equals } from "@bufbuild/protobuf";
import {
  PinRecordSchema,
  type Service,
  VolumeMove_Phase,
  type VolumePin,
  type VolumeWriter,
  VolumeWriterSchema,
} from "#proto/docker/swarmkit/objects_pb.js";
import { nameOf } from "../../../status/names.ts";
import type { Reader } from "../../../store/memory.ts";
import { changedReaders } from "../volumes/pins/groups.ts";
import { withSlotsPinned } from "../volumes/pins/in-place.ts";
import { listedPrograms } from "../volumes/pins/writer-lists.ts";
import { allMoves, slotKey } from "../records/move.ts";
import { modelTask, plainVolumes, slotModels, stays, staysByDefault } from "../records/pinned.ts";
import { isHeldPin, pinAfter, pinRecordOf, placeOfPin } from "../records/volume.ts";
import { withListedWriters } from "./databases.ts";
import { isOnNode, isScaledToZero } from "../../common/tasks.ts";
import type { MigrationWrite } from "./types.ts";

/** The services with what their tasks have reported, and with the readers of pinned volumes marked. */
function migratedServices(view: Reader): Service[] {
  const services = view.all("service").map((service) => {
    const reported = view.tasksOfService(service.id).flatMap(({ status }) => status?.mounts?.volumesWithOptions ?? []);
    const plain = plainVolumes(modelTask(service), service).map(({ mount }) => mount.source);
    const added = [...new Set(plain)].filter((source) => reported.includes(source));
    return added.length > 0 ? { ...service, volumesWithOptions: [...service.volumesWithOptions, ...added] } : service;
  });
  const readers = new Map(changedReaders(services, view).map((service) => [service.id, service]));
  return services.map((service) => readers.get(service.id) ?? service);
}

/** A drain under 0.6 may have moved the volume of a slot that has not started since. */
function afterUnpinnedMove(pin: VolumePin, { id }: Service, view: Reader): VolumePin {
  const move = allMoves(view).findLast(
    ({ phase, sourceNodeId, unplacedSlots, volumes }) =>
      phase === VolumeMove_Phase.COMMITTED &&
      sourceNodeId === pin.nodeId &&
      volumes.includes(pin.source) &&
      unplacedSlots.includes(slotKey({ serviceId: id, slot: pin.slot })),
  );
  return move ? pinAfter.arrival(pin, move.targetNodeId, move.targetName) : pin;
}

/** Earlier pins of a service that has had none in force are stale, unless they are where it serves or wait for a restore. */
function migratedPins(services: readonly Service[], view: Reader): Map<string, VolumePin[]> {
  const stored = view.all("cluster")[0]?.volumePins ?? [];
  const byName = Map.groupBy(stored, ({ serviceName }) => serviceName);
  const bySource = Map.groupBy(stored, ({ source }) => source);
  const byDefault = services
    .filter(staysByDefault)
    .sort((a, b) => Number(a.readsPinnedVolume) - Number(b.readsPinnedVolume));
  for (const service of byDefault) {
    const name = nameOf(service);
    const earlier = byName.get(name) ?? [];
    const fresh = withSlotsPinned([], service, view).map((pin) => afterUnpinnedMove(pin, service, view));
    for (const source of new Set([...earlier, ...fresh].map((pin) => pin.source))) {
      const pins = bySource.get(source) ?? [];
      const kept = pins.filter((pin) => pin.serviceName !== name || isHeldPin(pin));
      for (const pin of fresh) {
        if (pin.source !== source || kept.some((other) => other.serviceName === name && other.slot === pin.slot))
          continue;
        const shared = kept.find(({ nodeId }) => nodeId === pin.nodeId);
        // A reader on another node has never seen the data, and joins it with its next task.
        if (service.readsPinnedVolume && !shared) continue;
        const same = pins.find((other) => placeOfPin(other) === placeOfPin(pin) && !other.provisional);
        kept.push(same ? { ...same, predatesService: false } : { ...pin, checkId: shared?.checkId ?? pin.checkId });
      }
      bySource.set(source, kept);
    }
  }
  return bySource;
}

/** Whether a leader of 0.6 has recorded that the service takes turns with one that has precedence, or is on a node. */
function yieldsToTwin({ id }: Service, view: Reader): boolean {
  return (view.all("cluster")[0]?.twinPairs ?? []).some(({ firstId, secondId, sideBySide }) => {
    if (sideBySide || (id !== firstId && id !== secondId)) return false;
    const twin = view.get("service", id === firstId ? secondId : firstId);
    const isPlaced = (serviceId: string) => view.tasksOfService(serviceId).some(isOnNode);
    if (!twin || isScaledToZero(twin) || isPlaced(id)) return false;
    return id === secondId || (stays(twin) && isPlaced(twin.id));
  });
}

/** The services that have run on a source are admitted together, unless they have it on different nodes. */
function migratedWriters(services: readonly Service[], pins: ReadonlyMap<string, VolumePin[]>, view: Reader) {
  const bySource = new Map<string, VolumeWriter[]>();
  const byUse = services.filter(stays).sort((a, b) => Number(isScaledToZero(a)) - Number(isScaledToZero(b)));
  for (const service of byUse.filter((candidate) => !yieldsToTwin(candidate, view))) {
    const serviceName = nameOf(service);
    const tasks = view.tasksOfService(service.id);
    const versions = [...slotModels(service), ...tasks.filter(isOnNode)];
    for (const { source, program } of versions.flatMap((task) => listedPrograms(task, service))) {
      const writers = bySource.get(source) ?? [];
      const used = pins.get(source) ?? [];
      const own = used.filter((pin) => pin.serviceName === serviceName);
      const same = writers.filter((writer) => writer.program === program);
      if (own.length === 0 || same.some((writer) => writer.serviceName === serviceName)) continue;
      const sharesNode = (writer: VolumeWriter) =>
        used.some((pin) => pin.serviceName === writer.serviceName && own.some(({ nodeId }) => nodeId === pin.nodeId));
      const companion = same.find(sharesNode);
      if (companion && isScaledToZero(service)) continue;
      const placed = tasks.filter((task) => task.nodeId !== "" || task.predecessor);
      const isSingle = new Set([...own, ...placed].map(({ slot }) => slot)).size <= 1;
      const cohort = companion?.cohort ?? service.id;
      bySource.set(source, [...writers, create(VolumeWriterSchema, { serviceName, program, cohort, isSingle })]);
    }
  }
  return bySource;
}

export function* missingPinRecords(view: Reader): Iterable<MigrationWrite> {
  const services = migratedServices(view);
  const pins = migratedPins(services, view);
  const writers = migratedWriters(services, pins, view);
  for (const { id, source } of view.all("pin")) if (!pins.get(source)?.length) yield { kind: "pin", remove: id };
  for (const [source, own] of pins) {
    const stored = pinRecordOf(source, view);
    const record = withListedWriters({ ...stored, pins: own, writers: writers.get(source) ?? [] }, view);
    if (own.length > 0 && !equals(PinRecordSchema, stored, record)) yield { kind: "pin", put: record };
  }
  for (const service of services)
    if (service !== view.get("service", service.id)) yield { kind: "service", put: service };
  const [cluster] = view.all("cluster");
  if (cluster) yield { kind: "cluster", put: { ...cluster, volumePins: [], twinPairs: [] } };
}

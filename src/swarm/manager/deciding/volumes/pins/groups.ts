/**
 * Services that share a volume are one group, with its readers and with those that share their other volumes. This
 * module is pure.
 */
import type { PinRecord, Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { memoize, memoizeList } from "../../../../../base/collections/memo.ts";
import { nameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import { isBindPath, type TaskStorage, writtenStorage } from "../../../../volumes/storage.ts";
import { canBePinned, coveredStorage, modelTask, plainVolumes, writesPlainVolume } from "../../records/pinned.ts";
import { pinRecordOf, sourcesOf } from "../../records/volume.ts";

/** The volumes that the service's pin covers. Bind mounts join no group: unrelated services mount the same paths. */
export const groupVolumes = (task: Task, service: Service): TaskStorage[] =>
  coveredStorage(task, service).filter(({ source }) => !isBindPath(source));

const usersByVolume = memoizeList((services: readonly Service[]) => {
  const uses = services.flatMap((service) =>
    groupVolumes(modelTask(service), service).map(({ source }) => ({ source, service })),
  );
  return Map.groupBy(uses, ({ source }) => source);
});

/** The other pinned services of the group that a version of the service belongs to. */
export function groupMembers(model: Task, service: Service, view: Reader): Service[] {
  const users = usersByVolume(view.all("service"));
  const group = new Map([[service.id, service]]);
  const seen = new Set<string>();
  for (const member of group.values()) {
    for (const { source } of groupVolumes(member === service ? model : modelTask(member), member)) {
      if (seen.has(source)) continue;
      seen.add(source);
      for (const { service: user } of users.get(source) ?? []) if (!group.has(user.id)) group.set(user.id, user);
    }
  }
  return [...group.values()].slice(1);
}

/** All that `changedReaders` needs of a service. While it stays the same, so do the readers. */
export function readerFacts(service: Service): string {
  const task = modelTask(service);
  const storage = [writtenStorage(task), plainVolumes(task, service), coveredStorage(task, service)];
  return JSON.stringify([nameOf(service), canBePinned(service), storage.map(sourcesOf)]);
}

const writtenBy = memoize(
  (service: Service) => new Set(canBePinned(service) ? sourcesOf(writtenStorage(modelTask(service))) : []),
);

/** The plain volumes of a service that writes to none. */
const readBy = memoize((service: Service): string[] => {
  const task = modelTask(service);
  return canBePinned(service) && !writesPlainVolume(task, service) ? sourcesOf(plainVolumes(task, service)) : [];
});

/**
 * Returns the services whose `readsPinnedVolume` is out of date, with the right value. A volume whose writer was removed
 * still counts, because its data is where the pins say.
 */
export function changedReaders(services: readonly Service[], view: Reader): Service[] {
  const read = new Set(services.flatMap(readBy));
  const writers = Map.groupBy(
    services.flatMap((service) => [...writtenBy(service).intersection(read)].map((source) => ({ source, service }))),
    ({ source }) => source,
  );
  const wasWritten = ({ pins, writers: listed }: PinRecord) =>
    listed.length > 0 || pins.some((pin) => pin.mounts.length > 0 || !view.byName("service", pin.serviceName));
  const isPinned = (source: string) =>
    writers
      .get(source)
      ?.some(({ service }) => coveredStorage(modelTask(service), service).some((own) => own.source === source)) ??
    wasWritten(pinRecordOf(source, view));
  return services.flatMap((service) => {
    const readsPinnedVolume = readBy(service).some(isPinned);
    return readsPinnedVolume === service.readsPinnedVolume ? [] : { ...service, readsPinnedVolume };
  });
}

/** Reports before a takeover or an upgrade what default pins will change for services. This module is pure. */
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import { UpdateConfig_UpdateOrder } from "#proto/docker/swarmkit/types_pb.js";
import { nameOf } from "../../../../status/names.ts";
import { ObjectTables } from "../../../../store/memory.ts";
import { isJob } from "../../../common/tasks.ts";
import { candidateDirectories } from "./directories.ts";
import { changedReaders } from "./groups.ts";
import { needsSingleWriter, staysByDefault } from "../../records/pinned.ts";

const startsFirst = ({ spec }: Service): boolean =>
  [spec?.update?.order, spec?.rollback?.order].includes(UpdateConfig_UpdateOrder.START_FIRST);

/** Judges by the specs alone, since Docker's nodes do not report the options of external volumes. */
export function announceDefaultPins(services: readonly Service[]): { change: string; remedy: string }[] {
  const readers = new Map(changedReaders(services, new ObjectTables()).map((service) => [service.id, service]));
  const pinned = services.map((service) => readers.get(service.id) ?? service).filter(staysByDefault);
  const stopFirst = pinned.filter((service) => needsSingleWriter(service) && startsFirst(service) && !isJob(service));
  const announce = (affected: readonly Service[], change: string, remedy: string) =>
    affected.length > 0 ? [{ change: `${change}: ${affected.map(nameOf).sort().join(", ")}`, remedy }] : [];
  return [
    ...announce(
      pinned,
      "these services will be pinned to the nodes of their volumes, and no longer fail over, unless the volumes were created with options or another driver",
      "give a service that can start empty, such as a cache, the label skein.placement.stay=false",
    ),
    ...announce(
      stopFirst,
      "these services will be updated stop-first, although they ask for start-first",
      "if two tasks may write to a service's volumes at once, give it the label skein.placement.writers=multiple",
    ),
  ];
}

/** Judges by the specs alone: only an upgraded node can say whether a path is a directory on a local file system. */
export function announceDirectoryPins(services: readonly Service[]): { change: string; remedy: string }[] {
  const mounts = services.flatMap((service) => {
    const paths = candidateDirectories(service);
    return paths.length > 0 ? `${nameOf(service)} (${paths.join(", ")})` : [];
  });
  if (mounts.length === 0) return [];
  const change = `these services will be pinned to the nodes of their bind mounts, and no longer fail over, if those are directories on a local file system: ${mounts.sort().join(", ")}`;
  return [
    { change, remedy: "mount such a directory with :ro, or give the service the label skein.placement.stay=false" },
  ];
}

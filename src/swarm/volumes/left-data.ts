/**
 * Warns when a new service spec would leave data behind, so that a pinned slot (a replica that stays on the node of its
 * volumes) would not find the files that it has written.
 */
import { posix } from "node:path";
import type { Service, Task, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { stays } from "../manager/deciding/records/pinned.ts";
import { nextTaskOf } from "../manager/deciding/plan/tasks/task.ts";
import { isDesiredRunning } from "../manager/common/tasks.ts";
import { isComposeService } from "../specs/compose-services.ts";
import { nameOf } from "../status/names.ts";
import { anonymousPaths, hasSameHostPath, pinnableStorageOf, storageName, type TaskStorage } from "./storage.ts";

const slotStorage = (service: Service, slot: bigint): TaskStorage[] => pinnableStorageOf(nextTaskOf(service, slot));
const dataText = ({ source, hostname }: VolumePin): string => `${storageName(source)} on ${hostname}`;

/** Describes a mount by its target path and subpath. Two mounts of a source are equivalent if these texts are equal. */
function mountText({ mount }: TaskStorage): string {
  const subpath = posix.resolve("/", mount.volumeOptions?.subpath ?? "").slice(1);
  return `${posix.resolve("/", mount.target)}${subpath && ` (subpath ${subpath})`}`;
}

function updateWarnings(before: Service, after: Service, slot: bigint, pins: readonly VolumePin[]): string[] {
  const name = `${nameOf(after)}.${slot}`;
  const oldStorage = slotStorage(before, slot);
  const newStorage = slotStorage(after, slot);
  // The earlier Compose file is not enough: an image's VOLUME continues with whichever volume is deployed at its path.
  const remedy = isComposeService(after)
    ? `run 'docker service rollback ${nameOf(after)}' before any further update, and undo the change in the Compose file`
    : "restore the earlier mount";
  return pins.flatMap((pin) => {
    const own = [...oldStorage, ...newStorage].find(({ source }) => source === pin.source);
    const isSameData = (storage: TaskStorage) =>
      storage.source === pin.source ||
      (own &&
        hasSameHostPath(own, storage) &&
        pins.some(({ source, nodeId }) => source === storage.source && nodeId === pin.nodeId));
    const oldMounts = oldStorage.filter(isSameData).map(mountText);
    const newMounts = newStorage.filter(isSameData).map(mountText);
    if (oldMounts.length === 0 && newMounts.length > 0) {
      return `${name} returns to ${dataText(pin)}, which lacks what the slot has written since it last used that`;
    }
    const lost = oldMounts.filter((text) => !newMounts.includes(text));
    if (lost.length === 0) return [];
    const isWhole = (text: string) => !text.includes(" (subpath ");
    const moved = newMounts.filter(isWhole);
    if (moved.length > 0 && lost.every(isWhole)) {
      return (
        `${dataText(pin)} keeps its files, but ${name} now sees them at ${moved.join(" and ")} instead of ` +
        `${lost.join(" and ")}. If its program still looks at the earlier path, ${remedy}`
      );
    }
    const state = newMounts.length > 0 ? `is now mounted at ${newMounts.join(" and ")}` : "is no longer mounted";
    return (
      `the data that ${name} had at ${lost.join(" and ")} stays behind in ${dataText(pin)}, which ${state}. ` +
      `To use it again, ${remedy}`
    );
  });
}

/**
 * The warnings for a new service. Pins outlast their service, so a stack that is removed and then deployed with other
 * volumes leaves data behind too.
 */
function creationWarnings(service: Service, slot: bigint, pins: readonly VolumePin[]): string[] {
  const storage = slotStorage(service, slot);
  if (storage.length > 0 && storage.every(({ source }) => pins.some((pin) => pin.source === source))) return [];
  return pins
    .filter((pin) => !storage.some(({ source }) => source === pin.source))
    .map((pin) => `the data of an earlier ${nameOf(service)}.${slot} stays behind in ${dataText(pin)}`);
}

/** Returns the warnings for a change. `before` is undefined for a new service, and `pins` include those of the service. */
export function leftDataWarnings(before: Service | undefined, after: Service, pins: readonly VolumePin[]): string[] {
  if (!stays(after) && !(before && stays(before))) return [];
  const own = pins.filter((pin) => pin.serviceName === nameOf(after) && !pin.provisional && pin.nodeId !== "");
  return [...Map.groupBy(own, ({ slot }) => slot)].flatMap(([slot, slotPins]) =>
    before ? updateWarnings(before, after, slot, slotPins) : creationWarnings(after, slot, slotPins),
  );
}

/**
 * Warns of anonymous volumes that probably hold a pinned service's data: those of a task without other storage, and
 * those at a path where the spec now has a mount. Only `skein doctor` checks on the nodes whether they contain files.
 */
export function anonymousDataWarnings(service: Service, tasks: readonly Task[]): string[] {
  const current = tasks.filter((task) => task.serviceId === service.id && isDesiredRunning(task));
  const targets = slotStorage(service, 1n).map(({ mount }) => posix.resolve("/", mount.target));
  const paths = current.flatMap((task) =>
    anonymousPaths(task).filter((path) => pinnableStorageOf(task).length === 0 || targets.includes(path)),
  );
  return [...new Set(paths)].map(
    (path) =>
      `the pin of ${nameOf(service)} does not cover the anonymous volume at ${path}: a new task starts without its ` +
      "files. To keep them, see Nested volumes in docs/backups.md",
  );
}

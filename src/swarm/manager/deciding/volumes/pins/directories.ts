/**
 * The default pin of bind mounts. It covers a directory of a service with one replica, once a node has reported a local file
 * system there. If the directory holds a database, the pin outlasts a scaling, and another service on it follows.
 * A volume with options, such as `o=bind`, is pinned in the same way, but only if it holds a database.
 */
import type { Service, Task, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { sameList } from "../../../../../base/collections/list.ts";
import { nameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import type { Transaction } from "../../../../store/transaction.ts";
import { isBindPath, type TaskStorage } from "../../../../volumes/storage.ts";
import { hasStarted, isDesiredRunning } from "../../../common/tasks.ts";
import { changePins, knowsDatabases, pinRecordOf, pinsOfName } from "../../records/volume.ts";
import { holdsDatabase, imageServer, mountOfPin, onlyShares, reportedServer, slotPin } from "../writers/servers.ts";
import { type MountUse, rivalsOn } from "../writers/waits.ts";
import {
  canBePinned,
  coveredStorage,
  declaresDatabase,
  directoryKey,
  isPinTurnedOff,
  modelTask,
  replicasOf,
  staysByRequest,
  writtenDirectories,
} from "../../records/pinned.ts";
import { endOwnPins, excludesNode, hasEverStarted, pinSlot } from "./pins.ts";
import { recordMounts } from "../writers/mounts.ts";
import { recordHostnames } from "./host-names.ts";

/** Every host has its own, and services mount them for its settings and logs. */
export const hostDirectories = /^\/(etc|var\/log)(\/|$)/;

const isReportedLocal = ({ status }: Task, { mount }: TaskStorage): boolean =>
  status?.mounts?.localDirectories.includes(mount.source) === true;

const hasDefaults = (service: Service): boolean =>
  service.spec?.mode.case === "replicated" &&
  canBePinned(service) &&
  !isPinTurnedOff(service) &&
  !staysByRequest(service);

const pinsByDefault = (service: Service, view: Reader): boolean => hasDefaults(service) && knowsDatabases(view);

const isPinnedWithoutDatabase = (source: string): boolean => isBindPath(source) && !hostDirectories.test(source);

/** The mounts that will be pinned if they turn out to be local directories. */
export function candidateDirectories(service: Service): string[] {
  const task = modelTask(service);
  const paths =
    hasDefaults(service) && replicasOf(service) <= 1
      ? writtenDirectories(task, service).map(({ source }) => source)
      : [];
  return paths.filter((path) => imageServer(task) !== "" || isPinnedWithoutDatabase(path));
}

/** The pins of other services that have a database in the directory, on the nodes that the task may use. */
export function databasePins(use: MountUse, view: Reader): VolumePin[] {
  const others = pinRecordOf(use.storage.source, view).pins.filter(
    (pin) => pin.serviceName !== nameOf(use.service) && pin.mounts.some(holdsDatabase),
  );
  return others.filter(
    (pin) => !excludesNode(use.task, pin, view) && rivalsOn(pin.nodeId, use, view).some((rival) => rival.pin === pin),
  );
}

/** The task that serves for the service's only slot. */
function soleTask(service: Service, view: Reader): Task | undefined {
  if (replicasOf(service) > 1) return undefined;
  const tasks = view.tasksOfService(service.id).filter(({ desiredState }) => desiredState < TaskState.REMOVE);
  const [task, another] = tasks.filter((it) => isDesiredRunning(it) && hasStarted(it) && !it.status?.held);
  return another || tasks.some(({ slot }) => slot !== task?.slot) ? undefined : task;
}

function coverageOf(use: MountUse, sole: Task | undefined, view: Reader): "database" | "files" | undefined {
  const { task, service, storage } = use;
  const pins = pinRecordOf(storage.source, view).pins.filter((pin) => pin.serviceName === nameOf(service));
  const isFollowed = (pin: VolumePin) =>
    pin.isLocal &&
    (pins.length > 0 ? pins.some(({ nodeId }) => nodeId === pin.nodeId) : !hasEverStarted(service, view));
  if (databasePins(use, view).some(isFollowed)) return "database";
  const isLocal = pins.some((pin) => pin.isLocal) || (task === sole && isReportedLocal(task, storage));
  if (!isLocal) return undefined;
  const mounts = pins.flatMap((pin) => mountOfPin(pin, storage) ?? []);
  const server =
    reportedServer(task, storage) ?? (mounts.some((mount) => onlyShares(mount, task)) ? "" : imageServer(task));
  if (server !== "" || declaresDatabase(service) || mounts.some((mount) => mount.server !== "")) return "database";
  return replicasOf(service) <= 1 && isPinnedWithoutDatabase(storage.source) ? "files" : undefined;
}

/** The service with its lists of directories up to date; the same object if they are. */
export function withDirectories(service: Service, view: Reader): Service {
  const hasAny = service.localDirectories.length + writtenDirectories(modelTask(service), service).length > 0;
  if (!hasAny || !pinsByDefault(service, view)) return service;
  const sole = soleTask(service, view);
  // A task of an earlier version still needs the directories that the spec has dropped.
  const earlier = service.localDirectories.length > 0 ? view.tasksOfService(service.id).filter(isDesiredRunning) : [];
  const local = new Set<string>();
  const databases = new Set<string>();
  for (const task of new Set([sole ?? [], modelTask(service), earlier].flat())) {
    for (const storage of writtenDirectories(task, service)) {
      const key = directoryKey(storage);
      const coverage = local.has(key) ? undefined : coverageOf({ task, service, storage }, sole, view);
      if (coverage) local.add(key);
      if (coverage === "database") databases.add(key);
    }
  }
  const localDirectories = [...local].sort();
  const databaseDirectories = [...databases].sort();
  const isSame =
    sameList(localDirectories, service.localDirectories) && sameList(databaseDirectories, service.databaseDirectories);
  return isSame ? service : { ...service, localDirectories, databaseDirectories };
}

/** Notes in the slot's pins which directories are local. A status without `database` may be that of an older node. */
export function recordLocalDirectories(tx: Transaction, task: Task, service: Service): void {
  for (const storage of isDesiredRunning(task) ? writtenDirectories(task, service) : []) {
    const pin = slotPin(task, service, storage.source, tx);
    const isLocal = isReportedLocal(task, storage);
    if (pin?.nodeId === task.nodeId && pin.isLocal !== isLocal && (isLocal || task.status?.mounts?.database))
      changePins(tx, [pin], () => ({ ...pin, isLocal }));
  }
}

/**
 * Pins the directories that the stored service has gained where its task runs, and ends the pins that further replicas
 * have made void.
 */
export function settleDirectories(tx: Transaction, service: Service): void {
  if (!pinsByDefault(service, tx)) return;
  const own = pinsOfName(nameOf(service), tx);
  if (replicasOf(service) > 1) {
    const dropped = writtenDirectories(modelTask(service), service).flatMap((it) =>
      service.localDirectories.includes(directoryKey(it)) ? [] : it.source,
    );
    endOwnPins(tx, service, ({ source, isLocal }) => isLocal && dropped.includes(source));
  }
  const task = service.localDirectories.length > 0 ? soleTask(service, tx) : undefined;
  const node = tx.get("node", task?.nodeId ?? "");
  if (!task || !node) return;
  const isPinned = (source: string) =>
    own.some((pin) => pin.source === source && pin.slot === task.slot && pin.isLocal);
  const sources = coveredStorage(task, service).flatMap((it) =>
    isReportedLocal(task, it) && !isPinned(it.source) ? it.source : [],
  );
  if (sources.length === 0) return;
  pinSlot(tx, service, task, node, { precedes: task.slot > 1n }, sources);
  recordLocalDirectories(tx, task, service);
  recordMounts(tx, task, service);
  recordHostnames(tx, service.id);
}

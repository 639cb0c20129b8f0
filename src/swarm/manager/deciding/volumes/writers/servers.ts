/** What a task's spec and its node's report say about the database server that it runs. This module is pure. */
import { hash } from "node:crypto";
import { posix } from "node:path";
import type { PinnedMount, Service, Task, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { memoize } from "../../../../../base/collections/memo.ts";
import { databaseOfImage, databaseOfProcess } from "../../../../../base/databases.ts";
import { containerOf } from "../../../../specs/image-pin.ts";
import { nameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import type { TaskStorage } from "../../../../volumes/storage.ts";
import { pinRecordOf } from "../../records/volume.ts";
import { commandKey } from "../pins/successors.ts";

export const programKey = memoize((task: Task): string => hash("sha256", commandKey(task), "base64url").slice(0, 16));

export const imageServer = memoize(
  ({ spec }: Task): string => databaseOfImage(containerOf(spec)?.image ?? "")?.name ?? "",
);

/** The server that the spec plainly starts. With a command such as a script, a database's image may run a client. */
export function commandServer(task: Task): string {
  const { command = [], args = [] } = containerOf(task.spec) ?? {};
  const [first = "-"] = [...command, ...args];
  if (first.startsWith("-")) return imageServer(task);
  return databaseOfProcess(posix.basename(first), [...command, ...args])?.name ?? "";
}

/** The server that the node has seen on the mount; "" if it has seen none there, and undefined until it has reported. */
export function reportedServer({ status }: Task, storage: TaskStorage): string | undefined {
  const report = status?.mounts?.database;
  return report && (report.mounts.some(({ target }) => target === storage.target) ? report.server : "");
}

export const placeOfMount = ({ mount, target }: TaskStorage): Pick<PinnedMount, "target" | "subpath"> => ({
  target,
  subpath: posix.resolve("/", mount.volumeOptions?.subpath ?? "").slice(1),
});

export function describesMount(mount: PinnedMount, storage: TaskStorage): boolean {
  const { target, subpath } = placeOfMount(storage);
  return mount.target === target && mount.subpath === subpath;
}

/** Whether the mount has a database's writer, or has had its server. */
export const holdsDatabase = ({ isWriter, server }: PinnedMount): boolean => isWriter || server !== "";

export const slotPin = ({ slot }: Task, service: Service, source: string, view: Reader): VolumePin | undefined =>
  pinRecordOf(source, view).pins.find((pin) => pin.serviceName === nameOf(service) && pin.slot === slot);

export const mountOfPin = (pin: VolumePin | undefined, storage: TaskStorage): PinnedMount | undefined =>
  pin?.mounts.find((mount) => describesMount(mount, storage));

/** Whether the slot has run on the mount without a server, and the task gives no sign that it will run one. */
export const onlyShares = (mount: PinnedMount | undefined, task: Task): boolean =>
  mount !== undefined &&
  !mount.isWriter &&
  mount.server === "" &&
  (mount.program === programKey(task) || imageServer(task) === "");

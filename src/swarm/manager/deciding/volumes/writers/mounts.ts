/** Records in a slot's pins which of its mounts hold a database, and whether it is their writer. */
import { create, equals } from "@bufbuild/protobuf";
import {
  type PinnedMount,
  PinnedMountSchema,
  type Service,
  type Task,
  type VolumePin,
} from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { hasFeature } from "../../../../specs/features.ts";
import type { Reader } from "../../../../store/memory.ts";
import type { Transaction } from "../../../../store/transaction.ts";
import { isDesiredRunning, isJob, stateOf } from "../../../common/tasks.ts";
import { allowsMultipleWriters, coveredStorage, declaresDatabase } from "../../records/pinned.ts";
import { pinRecordOf, writePinRecord } from "../../records/volume.ts";
import { imageServer, mountOfPin, onlyShares, placeOfMount, programKey, reportedServer, slotPin } from "./servers.ts";
import { isWriting, type MountUse, type Rival, rivalsOn } from "./waits.ts";

/** A node of 0.7 sees no servers, and guarded every program. That lasts until it is upgraded. */
function isBlind(nodeId: string, view: Reader): boolean {
  const node = view.get("node", nodeId);
  return node !== undefined && hasFeature(node, "start-check") && !hasFeature(node, "database-check");
}

/** What is known of the mount now. `isWriter` says only whether it needs one. `presumed` is what else suggests a database. */
export function knownMount(
  { task, service, storage }: MountUse,
  old: PinnedMount | undefined,
  presumed: { readonly server: string } | undefined,
): PinnedMount {
  const known = (server: string, isPresumed: boolean, isWriter = true) =>
    create(PinnedMountSchema, { ...placeOfMount(storage), server, isPresumed, isWriter, program: programKey(task) });
  const reported = reportedServer(task, storage);
  const seen = reported || (old && !old.isPresumed ? old.server : "");
  if (seen) return known(seen, false);
  if (reported === "" || onlyShares(old, task)) return known("", false, declaresDatabase(service));
  const server = imageServer(task) || (old?.server ?? "") || (presumed?.server ?? "");
  return known(server, server !== "", server !== "" || presumed !== undefined || declaresDatabase(service));
}

/** The rival's pin after another slot has taken its place. */
const displaced = (pin: VolumePin, rivals: readonly Rival[]): VolumePin => {
  const lost = rivals.flatMap((rival) =>
    rival.pin === pin && !rival.version && rival.mount.isWriter ? rival.mount : [],
  );
  if (lost.length === 0) return pin;
  const after = (mount: PinnedMount) => (mount.server === "" ? [] : { ...mount, isWriter: false });
  return { ...pin, mounts: pin.mounts.flatMap((mount) => (lost.includes(mount) ? after(mount) : mount)) };
};

function recordMount(tx: Transaction, use: MountUse): void {
  const { task, service, storage } = use;
  const pin = slotPin(task, service, storage.source, tx);
  if (pin?.nodeId !== task.nodeId || !(isDesiredRunning(task) || reportedServer(task, storage))) return;
  const old = mountOfPin(pin, storage);
  const isSettled = old?.isWriter || (onlyShares(old, task) && !reportedServer(task, storage));
  const rivals = isSettled ? [] : rivalsOn(task.nodeId, use, tx);
  const isTaken = rivals.some((rival) => isWriting(rival, use, tx));
  const former = isTaken ? undefined : rivals.find(({ mount }) => mount.server !== "")?.mount;
  const isUnknown = isBlind(task.nodeId, tx) || old?.isWriter;
  const mount = knownMount(use, old, former ?? (isUnknown ? { server: "" } : undefined));
  const hasRun =
    [TaskState.RUNNING, TaskState.COMPLETE].includes(stateOf(task)) || reportedServer(task, storage) === "";
  // A task that was started without a check, as before an upgrade or a pin, does not begin to wait.
  const wasUnchecked = hasRun && !task.writerCheck && !old?.server && !allowsMultipleWriters(service);
  mount.isWriter &&= old?.isWriter || (isDesiredRunning(task) && (!isTaken || wasUnchecked));
  if (old ? equals(PinnedMountSchema, old, mount) : !mount.isWriter && mount.server === "" && !hasRun) return;
  const record = pinRecordOf(storage.source, tx);
  const own = { ...pin, mounts: [...pin.mounts.filter((other) => other !== old), mount].slice(-MAX_MOUNTS) };
  const pins = record.pins.map((other) => (other === pin ? own : displaced(other, mount.isWriter ? rivals : [])));
  writePinRecord(tx, { ...record, pins });
}

/** Bounds the pin of a slot whose mounts keep changing their paths. */
const MAX_MOUNTS = 64;

/** Call this when a task is assigned, and when its status or its service's pin changes. */
export function recordMounts(tx: Transaction, task: Task, service: Service): void {
  for (const storage of isJob(service) ? [] : coveredStorage(task, service)) {
    if (storage.writable) recordMount(tx, { task, service, storage });
  }
}

/**
 * Turns 0.7's lists of admitted writers into the mounts of pins. Every slot that was admitted counts as a writer until its
 * node reports that it runs no server, so none of them waits for another, and whoever waited for one still does.
 *
 * While a leader of 0.7 can take over, the lists stay, and each term derives the writers from them again.
 */
import { equals } from "@bufbuild/protobuf";
import {
  type PinnedMount,
  type PinRecord,
  PinRecordSchema,
  type VolumePin,
} from "#proto/docker/swarmkit/objects_pb.js";
import { hasFeature } from "../../../specs/features.ts";
import { managersBelowSchema, schemaVersionAfter } from "../../../specs/schema-version.ts";
import type { Reader } from "../../../store/memory.ts";
import { writtenStorage } from "../../../volumes/storage.ts";
import { isDesiredRunning, isJob, isOnNode } from "../../common/tasks.ts";
import { modelTask } from "../records/pinned.ts";
import { knownMount } from "../volumes/writers/mounts.ts";
import { describesMount } from "../volumes/writers/servers.ts";
import { writingVersion } from "../volumes/writers/waits.ts";
import type { MigrationWrite } from "./types.ts";

const dethroned = (mount: PinnedMount): PinnedMount[] => {
  if (!mount.isWriter) return [mount];
  return mount.server === "" ? [] : [{ ...mount, isWriter: false }];
};

function migratedPin(pin: VolumePin, { writers }: PinRecord, view: Reader): VolumePin {
  const listed = writers.filter(({ serviceName }) => serviceName === pin.serviceName);
  const spreads = pin.spreads || listed.some(({ isSingle }) => !isSingle);
  const service = view.byName("service", pin.serviceName);
  const tasks = view
    .tasksOfService(service?.id ?? "")
    .filter((task) => task.slot === pin.slot && isDesiredRunning(task));
  const placed = tasks.filter((task) => isOnNode(task) && task.nodeId === pin.nodeId);
  if (listed.length + placed.length === 0) return { ...pin, mounts: pin.mounts.flatMap(dethroned) };
  if (!service || isJob(service)) return { ...pin, spreads };
  const node = view.get("node", pin.nodeId);
  // Docker's nodes will never report, so the image's name decides.
  const presumed = node && hasFeature(node, "start-check") ? { server: "" } : undefined;
  const task = placed[0] ?? tasks[0] ?? { ...modelTask(service), slot: pin.slot };
  const mounts = [...pin.mounts];
  for (const storage of writtenStorage(task).filter(({ source }) => source === pin.source)) {
    const at = mounts.findIndex((mount) => describesMount(mount, storage));
    const old = mounts[at];
    const mount = knownMount({ task, service, storage }, old, presumed);
    // A leader of this version has made it wait, or has let it run beside the writer with a label.
    const hasYielded =
      old !== undefined && old.server !== "" && !old.isWriter && (placed.length === 0 || task.writerCheck);
    const isIdle = !old?.isWriter && !writingVersion(pin, mount, view);
    mounts.splice(at < 0 ? mounts.length : at, 1, ...(hasYielded || isIdle ? dethroned(mount) : [mount]));
  }
  return { ...pin, spreads, mounts };
}

export const withListedWriters = (record: PinRecord, view: Reader): PinRecord =>
  record.writers.length > 0 ? { ...record, pins: record.pins.map((pin) => migratedPin(pin, record, view)) } : record;

export function* missingWriters(view: Reader): Iterable<MigrationWrite> {
  const needsLists = managersBelowSchema(view.all("node"), schemaVersionAfter("databases")).length > 0;
  for (const stored of view.all("pin")) {
    const record = { ...withListedWriters(stored, view), ...(!needsLists && { writers: [] }) };
    if (record.pins.length + record.writers.length === 0) yield { kind: "pin", remove: record.id };
    else if (!equals(PinRecordSchema, stored, record)) yield { kind: "pin", put: record };
  }
}

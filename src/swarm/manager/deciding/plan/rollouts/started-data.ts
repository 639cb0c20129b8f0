/**
 * Tracks the data on which new processes have started (`Rollout.started`). They may have migrated it, so only a
 * rollback may start an earlier version there. This module is pure.
 */
import { create } from "@bufbuild/protobuf";
import { type Service, type Task, type WrittenData, WrittenDataSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { storageOf } from "../../../../volumes/storage.ts";
import { hasStarted } from "../../../common/tasks.ts";
import { taskVersionKey } from "../../records/revision.ts";

/** Bounds the size of a service object. A full list stands for all of the service's data. */
const MAX_STARTS = 500;

type Start = Omit<WrittenData, "$typeName">;

const writableStorage = (task: Task) => storageOf(task).filter(({ writable }) => writable);

export const dataWrittenBy = (task: Task): string[] => writableStorage(task).map(({ source }) => source);

export const startsOf = (tasks: readonly Task[], service: Service): Start[] =>
  tasks
    .filter((task) => hasStarted(task) && !task.keptVersion)
    .flatMap((task) =>
      dataWrittenBy(task).map((source) => ({
        source,
        nodeId: task.nodeId,
        specVersion: task.specVersion?.index ?? 0n,
        versionKey: taskVersionKey(service, task),
      })),
    );

/** Merges two lists, keeping the latest start on each piece of data. */
export function withStarts(known: readonly WrittenData[], added: readonly Start[]): WrittenData[] {
  const idOf = ({ nodeId, source }: Start) => `${nodeId} ${source}`;
  const latest = new Map(known.map((start) => [idOf(start), start]));
  for (const start of added) {
    const isLater = start.specVersion > (latest.get(idOf(start))?.specVersion ?? -1n);
    if (isLater) latest.set(idOf(start), create(WrittenDataSchema, start));
  }
  return [...latest.values()].slice(0, MAX_STARTS);
}

/**
 * Whether a later version has started on data that the task writes. An empty `nodeId` stands for any node. A local
 * volume on another node is other data, so a cluster's other members keep their version. A bind mount or an external
 * volume with options may be shared storage, and counts on every node.
 */
export function isOvertaken(task: Task, nodeId: string, starts: readonly Start[], service: Service): boolean {
  const key = taskVersionKey(service, task);
  return writableStorage(task).some(({ source, mount, isLocalVolume }) => {
    const mayBeShared = !isLocalVolume || service.volumesWithOptions.includes(mount.source);
    return starts.some(
      (start) =>
        start.versionKey !== key &&
        start.specVersion > (task.specVersion?.index ?? 0n) &&
        (starts.length >= MAX_STARTS ||
          (start.source === source && (mayBeShared || !nodeId || !start.nodeId || nodeId === start.nodeId))),
    );
  });
}

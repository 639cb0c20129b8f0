/**
 * Compares what tasks do with their storage. A task's "program" on a source is its image repository, command and mount.
 * Its variables are not part of it. This module is pure.
 */
import { hash } from "node:crypto";
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { memoize } from "../../../../../base/collections/memo.ts";
import { imageRepository } from "../../../../../base/image-reference.ts";
import { containerOf } from "../../../../specs/image-pin.ts";
import {
  type TaskStorage,
  expandedSource,
  isBindPath,
  mountsOf,
  pinnableStorageOf,
} from "../../../../volumes/storage.ts";
import { coveredStorage, modelTask } from "../pins/pinned.ts";

export const writtenStorage = memoize((task: Task): TaskStorage[] =>
  pinnableStorageOf(task).filter(({ writable }) => writable),
);

export const commandKey = memoize(({ spec }: Task): string => {
  const { image = "", command = [], args = [] } = containerOf(spec) ?? {};
  return JSON.stringify([imageRepository(image), command, args]);
});

/** Templates are expanded, because `{{.Service.Name}}` gives each service another value. */
function environmentKey(task: Task): string {
  const variables = containerOf(task.spec)?.env ?? [];
  const anyReplica = { ...task, id: "", nodeId: "", slot: 1n };
  return JSON.stringify(variables.map((variable) => expandedSource(anyReplica, variable)).sort());
}

export const hasSameVariables = (task: Task, other: Task): boolean => environmentKey(task) === environmentKey(other);

export const mountTargetOf = ({ mount }: TaskStorage): string => mount.target.replace(/\/+$/, "");

const mountKey = (storage: TaskStorage): string =>
  JSON.stringify([storage.source, mountTargetOf(storage), storage.mount.volumeOptions?.subpath ?? ""]);

/** That a task writes to a source with a program. */
export interface WriteClaim {
  readonly source: string;
  readonly program: string;
}

export const writeClaimsOf = memoize((task: Task): WriteClaim[] =>
  writtenStorage(task).map((storage) => ({
    source: storage.source,
    program: hash("sha256", commandKey(task) + mountKey(storage), "base64url"),
  })),
);

/** The claims on storage that the service's pin covers. */
export function pinnedClaimsOf(task: Task, service: Service): WriteClaim[] {
  const covered = coveredStorage(task, service);
  return writeClaimsOf(task).filter((claim) => covered.some(({ source }) => source === claim.source));
}

export const hasProgram = (task: Task, program: string): boolean =>
  writeClaimsOf(task).some((claim) => claim.program === program);

/** Returns a source that both tasks write to with the same program. */
export const commonStorage = (task: Task, other: Task): string | undefined =>
  writeClaimsOf(task).find(({ program }) => hasProgram(other, program))?.source;

/**
 * Recognizes a removed service under another name; "" if the task does not write to `source`. The environment counts only
 * for a bind mount, because unrelated services bind the same path.
 */
export function successorKey(task: Task, source: string): string {
  const storage = writtenStorage(task).find((other) => other.source === source);
  if (!storage) return "";
  const environment = isBindPath(source) ? environmentKey(task) : "";
  return hash("sha256", commandKey(task) + mountKey(storage) + environment, "base64url");
}

/** A task for each of the service's slots, or only for the first if no name of its storage depends on the slot. */
export const slotModels = memoize((service: Service): Task[] => {
  const first = modelTask(service);
  const hasTemplate = mountsOf(first).some(({ source }) => source.includes(".Task.Slot"));
  const length = hasTemplate ? Math.min(replicasOf(service), MAX_MODELS) : 1;
  return [first, ...Array.from({ length: length - 1 }, (_, at) => ({ ...first, slot: BigInt(at + 2) }))];
});

/** Bounds the cost of a request. Later slots are admitted when they are placed. */
const MAX_MODELS = 100;

/** 1 for a job or a global service. */
export const replicasOf = ({ spec }: Service): number =>
  spec?.mode.case === "replicated" ? Number(spec.mode.value.replicas) : 1;

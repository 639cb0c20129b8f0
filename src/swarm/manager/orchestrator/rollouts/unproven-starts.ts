/**
 * Tracks the slots, nodes and volumes on which unproven versions (see `proof.ts`) have started. Such a version may have
 * migrated the data, so an earlier version must not restart there without a rollback. This module is pure.
 */
import { create } from "@bufbuild/protobuf";
import { type Service, type Task, type VersionStart, VersionStartSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { storageOf } from "../../../volumes/storage.ts";
import { hasStarted } from "../../scheduler/data-location.ts";
import { isDesiredRunning, isOver, slotOf } from "../../tasks.ts";
import type { OrchestratorInputs } from "../inputs.ts";
import { isVersionProven, specVersionKey, taskVersionKey } from "./proof.ts";

/** Bounds the size of a service object. Beyond it, only the task history shows where a version has started. */
const MAX_REMEMBERED_STARTS = 500;

const writableSources = (task: Task): string[] =>
  storageOf(task).flatMap(({ source, writable }) => (writable ? source : []));

/** The starts that the service remembers, and those among `tasks` since its rollback target was deployed. */
export function unprovenStarts(service: Service, tasks: readonly Task[]): VersionStart[] {
  const targetIndex = service.previousSpecVersion?.index ?? service.specVersion?.index ?? 0n;
  const seen = tasks
    .filter((task) => hasStarted(task) && !task.keptVersion && (task.specVersion?.index ?? 0n) > targetIndex)
    .map((task) =>
      create(VersionStartSchema, {
        key: taskVersionKey(service, task),
        specVersion: task.specVersion?.index ?? 0n,
        slot: slotOf(task),
        nodeId: task.nodeId,
        sources: writableSources(task),
      }),
    );
  const starts = new Map<string, VersionStart>();
  for (const start of [...(service.proofs?.unprovenStarts ?? []), ...seen]) {
    // Ignore versions that were rolled back, because a rollback accepts whatever they did to the data.
    if (start.specVersion <= service.undoneVersion) continue;
    const id = `${start.key} ${start.slot} ${start.nodeId}`;
    // A release can be deployed repeatedly, and only its latest start shows which versions it has followed.
    const isLatest = start.specVersion > (starts.get(id)?.specVersion ?? 0n);
    if (isLatest && !isVersionProven(service, start.key)) starts.set(id, start);
  }
  return [...starts.values()];
}

/**
 * The starts to store with the service, because the reaper may delete their tasks. They are needed only while one of
 * the slots' `current` tasks has an earlier version.
 */
export function startsToRemember(current: readonly Task[], { service, view }: OrchestratorInputs): VersionStart[] {
  const key = specVersionKey(service.spec);
  if (current.every((task) => taskVersionKey(service, task) === key)) return [];
  const ended = view.tasksOfService(service.id).filter((task) => isOver(task) || !isDesiredRunning(task));
  return unprovenStarts(service, ended).slice(0, MAX_REMEMBERED_STARTS);
}

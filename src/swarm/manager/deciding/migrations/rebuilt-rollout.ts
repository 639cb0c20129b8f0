/** Rebuilds the record of a rollout that Docker or a leader before 0.6.0 has run. This module is pure. */
import { create } from "@bufbuild/protobuf";
import { type Rollout, RolloutSchema, type Service, type Task } from "#proto/docker/swarmkit/objects_pb.js";
import type { Reader } from "../../../store/memory.ts";
import { isDesiredRunning, slotOf, wasRunning } from "../../common/tasks.ts";
import { isDirty, isOfVersion, tasksBySlot } from "../plan/tasks/task.ts";
import { lastHolder } from "../records/slot.ts";
import { isUpdatePaused, isUpdateUnderWay } from "../records/update-status.ts";
import { dataWrittenBy, withStarts } from "../plan/rollouts/started-data.ts";
import { specVersionKey, taskVersionKey } from "../records/revision.ts";

export function rebuiltRollout(service: Service, history: readonly Task[], view: Reader): Rollout {
  const { proofs, rollout: stale } = service;
  const specVersion = service.specVersion?.index ?? 0n;
  const versionKey = specVersionKey(service.spec);
  const tasks = [...tasksBySlot(history).values()].flatMap((slot) =>
    slot.some(isDesiredRunning) ? slot.filter(isDesiredRunning) : (lastHolder(slot) ?? []),
  );
  const outdated = tasks.filter(
    (task) => isDesiredRunning(task) && isDirty(service, task, view.get("node", task.nodeId)),
  );
  const isProven = (key: string) => proofs?.versions.some((proof) => proof.key === key && proof.passed) ?? false;
  const isUnfinished = service.updateStatus
    ? isUpdateUnderWay(service) || isUpdatePaused(service)
    : outdated.length > 0;
  if (!isUnfinished || isProven(versionKey) || (stale?.specVersion === specVersion && stale.passed)) {
    return create(RolloutSchema, { specVersion, passed: true });
  }

  const isNew = (task: Task) => isOfVersion(service, task) && !task.keptVersion;
  const isInBatch = (task: Task) =>
    task.displaces === undefined
      ? isNew(task)
      : task.displaces && !task.keptVersion && !isProven(taskVersionKey(service, task));
  // Only 0.5 has stored where new processes started. After any other leader, they may have started on all data.
  const started = proofs
    ? proofs.unprovenStarts.flatMap(({ key, sources, nodeId, specVersion }) =>
        sources.map((source) => ({ source, nodeId, specVersion, versionKey: key })),
      )
    : outdated.flatMap(dataWrittenBy).map((source) => ({ source, nodeId: "", specVersion, versionKey }));
  return create(RolloutSchema, {
    specVersion,
    firstVersion: specVersion,
    begun: tasks.some((task) => isNew(task) && wasRunning(task)),
    started: withStarts(stale?.started ?? [], started),
    batch: [...new Set(tasks.filter(isInBatch).map(slotOf))],
  });
}

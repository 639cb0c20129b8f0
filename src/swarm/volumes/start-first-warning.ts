/**
 * Warns when a service that writes to volumes or bind mounts is updated with the order start-first, which runs the old
 * task and the new task at the same time.
 */
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import type { ServiceSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { UpdateConfig_UpdateOrder } from "#proto/docker/swarmkit/types_pb.js";
import { needsSingleWriter } from "../manager/deciding/records/pinned.ts";
import { isDirty } from "../manager/deciding/plan/tasks/task.ts";
import { isDesiredRunning, isJob, isOnNode } from "../manager/common/tasks.ts";
import { storageName, storageOf } from "./storage.ts";
import type { ControlApi } from "../types.ts";

/** `service` is the service before the update. An update that replaces no task gets no warning. */
export function startFirstWarnings(
  service: Service,
  requested: ServiceSpec,
  isRollback: boolean,
  control: Pick<ControlApi, "tasks" | "node">,
): string[] {
  const spec = isRollback ? service.previousSpec : requested;
  const kind = isRollback ? "rollback" : "update";
  if (spec?.[kind]?.order !== UpdateConfig_UpdateOrder.START_FIRST || isJob(service)) return [];
  const after = { ...service, spec, specVersion: undefined };
  const reused = control
    .tasks()
    .filter((task) => task.serviceId === service.id && isDesiredRunning(task) && isOnNode(task))
    .flatMap((task) => {
      const next = storageOf({ ...task, spec: spec.task });
      const both = storageOf(task).filter((old) => old.writable && next.some(({ source }) => source === old.source));
      return both.length > 0 && isDirty(after, task, control.node(task.nodeId)) ? both : [];
    });
  if (reused.length === 0) return [];
  const names = [...new Set(reused.map(({ mount }) => storageName(mount.source)))].join(" and ");
  if (needsSingleWriter(after)) {
    return [
      `service ${spec.annotations?.name} is pinned and writes to ${names}, so this ${kind} is stop-first and not ` +
        "start-first. If several writers are safe, set the label skein.placement.writers=multiple",
    ];
  }
  return [
    `service ${spec.annotations?.name} has the ${kind} order start-first and writes to ${names}: a new task either ` +
      "shares the data with the old one while both run, or starts on a node that lacks it. Use stop-first for a database",
  ];
}

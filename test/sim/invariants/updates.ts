/** Rolling updates keep their pace, deliver what was asked for, and can be undone. */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import type { TaskSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { TaskState, UpdateStatus_UpdateState } from "#proto/docker/swarmkit/types_pb.js";
import { isGlobal, isJob, meetsConstraint } from "../scenario/workload.ts";
import { type Invariant, isLive, isUp, isWanted, stateOf, taskName } from "./observer.ts";

const { COMPLETED, ROLLBACK_COMPLETED, ROLLBACK_STARTED } = UpdateStatus_UpdateState;

const releaseIn = (spec: TaskSpec | undefined) => (spec?.runtime.case === "container" ? spec.runtime.value.env[0] : "");

export const parallelismHolds: Invariant = (swarm, fail) => {
  /** By service: the tasks that replaced a working one since the operator's last change. */
  const replacements = new Map<string, Task[]>();
  const givenUpAt = new Map<string, number>();
  swarm.cluster.restored.on(() => replacements.clear());
  swarm.onTask((task) => isWanted(task) || givenUpAt.has(task.id) || givenUpAt.set(task.id, swarm.now));
  swarm.onService(
    (service, old) => service.specVersion?.index === old?.specVersion?.index || replacements.delete(service.id),
  );
  swarm.onTask((task, old) => {
    const service = swarm.view.get("service", task.serviceId);
    const { definition } = swarm.intentOf(task);
    if (old || isJob(definition) || task.specVersion?.index !== service?.specVersion?.index) return;
    // A task that was given up earlier may still be stopping, but is not the one that is replaced.
    const replaced = swarm
      .neighboursOf(task)
      .before.findLast(({ id }) => (givenUpAt.get(id) ?? swarm.now) === swarm.now);
    // A restore forgets the tasks that were created since the backup.
    const last = swarm.view.get("task", replaced?.id ?? "");
    if (!last || stateOf(last) !== TaskState.RUNNING || last.desiredState === TaskState.REMOVE) return;
    if (swarm.containers.get(last.id)?.status !== "running" || last.specVersion?.index === task.specVersion?.index)
      return;
    if (!swarm.isAvailable(last.nodeId) || !meetsConstraint(definition, last.nodeId)) return;
    const starting = [...(replacements.get(task.serviceId) ?? []), task]
      .flatMap(({ id }) => swarm.view.get("task", id) ?? [])
      .filter((one) => isLive(one) && !isUp(one));
    replacements.set(task.serviceId, starting);
    const { parallelism = 1 } = definition;
    if (parallelism > 0 && starting.length > parallelism) {
      fail(`${starting.map(taskName).join(", ")} replace working tasks at once; the parallelism is ${parallelism}`);
    }
  });
};

export const completedUpdatesRunTheRequestedImage: Invariant = (swarm, fail) =>
  swarm.onService((service, old) => {
    const state = service.updateStatus?.state;
    if ((state !== COMPLETED && state !== ROLLBACK_COMPLETED) || old?.updateStatus?.state === state) return;
    const { definition, acceptsImage } = swarm.intentOf(service);
    for (const task of swarm.view.tasksOfService(service.id).filter(isUp)) {
      const container = swarm.containers.get(task.id);
      // As on Docker, an update skips a global service's task on a paused node.
      if (!container || (isGlobal(definition) && !swarm.isAvailable(task.nodeId))) continue;
      const [release] = container.request.config.Env;
      if (release === releaseIn(service.spec?.task) && acceptsImage(container.image)) continue;
      fail(`the update has completed, but ${taskName(task)} runs build ${container.image.build} with ${release}`);
    }
  });

export const rollbacksSkipHeldVersions: Invariant = (swarm, fail) => {
  const held = new Set<string>();
  swarm.onService((service, old) => {
    const release = releaseIn(service.spec?.task);
    const version = `${release} of ${service.id}`;
    if (service.updateStatus?.message.includes("skein.after")) held.add(version);
    if (service.updateStatus?.state !== ROLLBACK_STARTED || old?.updateStatus?.state === ROLLBACK_STARTED) return;
    const wasRolledOut = swarm.tasks
      .values()
      .some((task) => task.serviceId === service.id && releaseIn(task.spec) === release);
    if (held.has(version) && !wasRolledOut)
      fail(`${service.spec?.annotations?.name} is rolled back to ${release}, which was held back`);
  });
};

/** The operator never removes one, and no scenario lasts 30 days. */
export const secretsAreKept: Invariant = (swarm, fail) =>
  void swarm.cluster.changes.on(({ kind, action, object }) => {
    if (kind === "secret" && action === "remove")
      fail(`the only copy of secret ${object.spec?.annotations?.name} is deleted`);
  });

/** A task knows the names of its stack from its first lookup on, whether or not their services have tasks. */
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import { type Invariant, taskName } from "./observer.ts";

const STACK_LABEL = "com.docker.stack.namespace";

export const tasksStartWithTheNamesOfTheirStack: Invariant = (swarm, fail) =>
  swarm.cluster.containerEvents.on(({ action, container }) => {
    const task = swarm.tasks.get(container.taskId);
    const stack = task?.serviceAnnotations?.labels[STACK_LABEL];
    if (action !== "create" || !task || !stack || swarm.predatesRestore(task)) return;
    const networkIds = task.networks.map(({ network }) => network?.id);
    const isNeighbour = (service: Service | undefined) =>
      service?.spec?.annotations?.labels[STACK_LABEL] === stack &&
      service.spec.task?.networks.some(({ target }) => networkIds.includes(target));
    const entries = swarm.cluster.hosts.find(({ name }) => name === container.host)?.machine.stacks.get(stack) ?? [];
    const known = [
      ...entries.filter(({ networks, isRemoved }) => !isRemoved && networks.some(({ id }) => networkIds.includes(id))),
      ...(container.request.task?.policy?.stackServices ?? []),
    ].map(({ name }) => name);
    for (const { id, spec } of swarm.view.all("service")) {
      const name = spec?.annotations?.name ?? "";
      // The node may not have heard of a change that is newer than the task.
      if (swarm.services.since(id, swarm.timesOf(task).created).every(isNeighbour) && !known.includes(name))
        fail(`${taskName(task)} lacks the name ${name}`);
    }
  });

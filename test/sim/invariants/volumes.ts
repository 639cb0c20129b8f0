/** A pinned slot keeps its data. These read no record of the product. */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { fullName } from "../scenario/workload.ts";
import { labelsOf, nameOf, pinOf, volumesOf } from "./declarations.ts";
import { type Invariant, isWanted, type Observer, replicasOf, taskName } from "./observer.ts";
import { meetsConstraints, mountSourcesOf } from "./specs.ts";
import { type Token, Tokens } from "./tokens.ts";

/** A service without data of its own gets another volume if constraints have kept the two apart. */
function areKeptApart(swarm: Observer, task: Task, token: Token): boolean {
  const excludes = ({ spec }: Task, nodeId: string) =>
    swarm.nodes.since(nodeId, swarm.timesOf(task).created).some((node) => !meetsConstraints(spec, node));
  const holders = swarm.cluster.hosts.filter(({ machine }) => machine.volumes.get(token.volume) === token.content);
  return excludes(token.task, task.nodeId) || holders.some(({ nodeId }) => excludes(task, nodeId));
}

export const slotsKeepTheirData: Invariant = (swarm, fail) => {
  /** Whether an earlier task of the service may have been pinned to a volume of that name, without leaving a token. */
  const hasUsed = (task: Task, volume: string) =>
    swarm.tasks
      .values()
      .some(
        (other) => other.id !== task.id && nameOf(other) === nameOf(task) && mountSourcesOf(other).includes(volume),
      );
  /** The task must read one of these. */
  const expectedBy = (task: Task, service: Service, volume: string): Token[] => {
    const own = tokens.of(nameOf(service), volume);
    const isSole = replicasOf(service) === 1;
    const token = own.find((other) => isSole && other.isSole) ?? own.find(({ slot }) => slot === task.slot);
    if (token) return [token];
    if (!isSole || hasUsed(task, volume) || swarm.cluster.restoredAt > 0) return [];
    // A renamed service, a reader, or another writer joins the services that have the volume.
    const others = [...tokens.all].filter((other) => other.volume === volume);
    const isAlone = swarm.containers
      .values()
      .every(
        (container) =>
          container.taskId === task.id ||
          !volumesOf(container).some(({ source }) => source === volume) ||
          others.some((other) => tokens.isReadBy(container, other)),
      );
    // A service whose replicas are spread has several such volumes, and the first to serve need not be the one here.
    const isBesideReplica = swarm.view
      .tasksOfNode(task.nodeId)
      .filter((replica) => isWanted(replica) && mountSourcesOf(replica).includes(volume))
      .some((replica) =>
        others.some(
          ({ task: writer }) =>
            writer.serviceId === replica.serviceId && writer.slot !== replica.slot && writer.nodeId !== replica.nodeId,
        ),
      );
    return isAlone && !isBesideReplica && !others.some((other) => areKeptApart(swarm, task, other)) ? others : [];
  };
  const tokens: Tokens = new Tokens(swarm, (container, task, service) => {
    for (const { source } of volumesOf(container)) {
      const expected = expectedBy(task, service, source);
      const [first] = expected;
      if (!first || expected.some((token) => tokens.isReadBy(container, token))) continue;
      const written = `what ${taskName(first.task)} wrote to volume ${source} on ${first.task.nodeId}`;
      fail(`${taskName(task)} serves on ${container.host} without ${written}`);
    }
  });
};

export const separateReplicasShareNoVolume: Invariant = (swarm, fail) =>
  swarm.onAssignment((task) => {
    const isSeparate = (service: Service | undefined) =>
      labelsOf(service)["skein.replica.volumes"] === "separate" && pinOf(swarm, service);
    // Replicas that have shared a volume keep it, also after `stack rm` or under another name.
    const { formerly } = swarm.intentOf(task).definition;
    const names = [nameOf(task), formerly && fullName(formerly)];
    const serviceIds = new Set(
      swarm.tasks.values().flatMap((other) => (names.includes(nameOf(other)) ? [other.serviceId] : [])),
    );
    const versions = [...serviceIds].flatMap((id) => swarm.services.since(id, 0));
    const isGuarded = versions.every((service) => !service || isSeparate(service));
    if (!isGuarded || swarm.didSince(0, "unpin", "restore")) return;
    for (const container of swarm.cluster.host(task.nodeId).machine.running) {
      const other = swarm.taskOf(container);
      if (other.serviceId !== task.serviceId || other.slot === task.slot || !swarm.view.get("task", other.id)) continue;
      const shared = volumesOf(container).find(
        ({ source, writable }) => writable && mountSourcesOf(task).includes(source),
      );
      if (shared) fail(`${taskName(task)} is assigned to the volume ${shared.source} of ${taskName(other)}`);
    }
  });

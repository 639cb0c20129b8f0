/** A pinned slot keeps its data, and a program does not write to it beside itself. These read no record of the product. */
import { isDeepStrictEqual } from "node:util";
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import type { SimContainer } from "../fakes/machine.ts";
import { fullName, isComposed } from "../scenario/workload.ts";
import { allowsSeveralWriters, formerNameOf, labelsOf, nameOf, pinOf, volumesOf } from "./declarations.ts";
import { type Invariant, type Observer, replicasOf, taskName } from "./observer.ts";
import { containerSpecOf, meetsConstraints, mountSourcesOf, releaseIn } from "./specs.ts";
import { type Token, Tokens } from "./tokens.ts";

/** In a volume's first two minutes, the services of a stack that differ in variables count as one file. */
const FIRST_DEPLOY_MS = 120_000;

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
      .some((replica) =>
        others.some((other) => other.task.serviceId === replica.serviceId && other.slot !== replica.slot),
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

const repositoryOf = (image: string) => image.replace(/:\w+(@.*)?$/, "");

const programOf = ({ request: { config } }: SimContainer) => [repositoryOf(config.Image), config.Cmd];

const pairOf = (...names: string[]) => names.sort().join(" and ");

export const aProgramHasOneWriter: Invariant = (swarm, fail) => {
  const tokens = new Tokens(swarm);
  /** The pairs that the user has once allowed to write together. A service is paired with itself for its replicas. */
  const allowed = new Set<string>();
  /** When each volume got its first container. */
  const createdAt = new Map<symbol | undefined, number>();
  const volumesIn = ({ spec }: Service) => containerSpecOf(spec?.task)?.mounts.map(({ source }) => source) ?? [];
  const isYoung = (volume: string) =>
    [...tokens.all].every(
      (token) => token.volume !== volume || swarm.now < (createdAt.get(token.content) ?? token.at) + FIRST_DEPLOY_MS,
    );
  const isFree = (service: Service) => !pinOf(swarm, service) || allowsSeveralWriters(swarm, service);
  const mayGrow = (service: Service) =>
    labelsOf(service)["skein.replica.volumes"] === "separate" ||
    service.spec?.task?.placement?.maxReplicas === 1n ||
    volumesIn(service).every((volume) => tokens.of(nameOf(service), volume).length === 0);
  const takeNote = () => {
    const services = swarm.view.all("service");
    for (const service of services) {
      if (replicasOf(service) > 1 && (isFree(service) || mayGrow(service)))
        allowed.add(pairOf(nameOf(service), nameOf(service)));
      for (const other of services) {
        const areRoles =
          releaseIn(service.spec?.task) !== releaseIn(other.spec?.task) && volumesIn(other).some(isYoung);
        if (other !== service && (isFree(service) || areRoles)) allowed.add(pairOf(nameOf(service), nameOf(other)));
      }
    }
  };
  swarm.onService(takeNote);
  swarm.onAssignment(takeNote);
  swarm.operator.requests.on(({ url }) => url.includes("pin") && takeNote());
  swarm.operator.deploys.on((file) => {
    for (const [name, definition] of file) {
      for (const [otherName, other] of file) {
        // The stock client does not say which services are one file, so an identical one may be a renamed one.
        const differ = (["release", "program", "serves"] as const).some((field) => definition[field] !== other[field]);
        if (name !== otherName && (differ || isComposed(definition)))
          allowed.add(pairOf(fullName(name), fullName(otherName)));
      }
    }
  });
  swarm.onContainer("create", (container) => {
    for (const { source } of volumesOf(container)) {
      const content = swarm.cluster.host(container.host).machine.volumes.get(source);
      if (!createdAt.has(content)) createdAt.set(content, swarm.now);
    }
  });
  /** A program that already has several writers takes another. */
  const hasPeer = (name: string, except: string) =>
    allowed.values().some((pair) => {
      const names = pair.split(" and ");
      return names.includes(name) && !names.includes(except) && names[0] !== names[1];
    });
  swarm.onContainer("start", (container, task) => {
    const service = swarm.view.get("service", task.serviceId);
    const pin = pinOf(swarm, service);
    if (!service || !pin) return;
    const covered = pin === "on request" ? ["volume", "bind"] : ["volume"];
    const written = container.mounts.filter(({ kind, writable }) => writable && covered.includes(kind));
    for (const running of swarm.cluster.host(container.host).machine.running) {
      const other = swarm.taskOf(running);
      const shared = written.find((mount) => running.mounts.some((its) => isDeepStrictEqual(its, mount)));
      // `oneWriter` checks the tasks of one slot.
      if (!shared || swarm.slotOf(other) === swarm.slotOf(task)) continue;
      if (!isDeepStrictEqual(programOf(running), programOf(container))) continue;
      // Restored managers know neither these tasks nor what was admitted since their backup.
      if (swarm.predatesRestore(other) || swarm.predatesRestore(task)) continue;
      const [name, otherName] = [nameOf(task), nameOf(other)];
      if (allowed.has(pairOf(name, otherName))) continue;
      const former = formerNameOf(swarm, service) ?? "";
      if (name === otherName ? allowed.has(pairOf(former, former)) : hasPeer(otherName, name)) continue;
      fail(`${taskName(task)} and ${taskName(other)} are one program, and both write to ${shared.source}`);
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

/** A database has one server and keeps its files, and nothing else waits for a writer. These read no record of the product. */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { directoryOf, hasDatabaseImage, SERVER_START_MS, serverMountOf } from "../fakes/databases.ts";
import { LOCAL_DISK, type SimContainer, type SimMount } from "../fakes/machine.ts";
import { allowsSeveralWriters, labelsOf, nameOf, pinOf } from "./declarations.ts";
import { type Invariant, isLive, isUp, type Observer, reasonOf, replicasOf, taskName } from "./observer.ts";
import { containerSpecOf } from "./specs.ts";

/** From a container's start until the managers have heard of its server, if nothing is disturbed. */
const REPORT_MS = 3_000;

const isReplicated = ({ spec }: Service): boolean => spec?.mode.case === "replicated";

/** Whether the container has served for so long, without a fault, that its node has reported what it sees. */
const wasReported = (swarm: Observer, { startedAt = Infinity, taskId }: SimContainer): boolean => {
  const task = swarm.view.get("task", taskId);
  return task !== undefined && isUp(task) && swarm.now > startedAt + REPORT_MS && swarm.isCalm() && isObserving(swarm);
};

/** Whether all hosts have this version. */
const isObserving = ({ cluster }: Observer): boolean =>
  cluster.hosts.every(({ lacksFeatures }) => lacksFeatures.size === 0);

const repositoryOf = ({ request }: SimContainer): string => request.config.Image.replace(/:\w+(@.*)?$/, "");

/** The same for all containers that write to the same files. */
const filesOf = (swarm: Observer, { host }: SimContainer, mount: SimMount): symbol | string | undefined =>
  mount.kind === "bind"
    ? `${directoryOf(mount)} on ${host}`
    : swarm.cluster.host(host).machine.volumes.get(mount.source);

export const aDatabaseHasOneServer: Invariant = (swarm, fail) => {
  /** The names of the services that the user has once exempted, and of those that ran under an earlier version. */
  const exempt = new Set<string>();
  /** The files on which a server has been reported. */
  const known = new Set<ReturnType<typeof filesOf>>();
  /** The files on which two servers started before either could be seen. */
  const doubled = new Set<ReturnType<typeof filesOf>>();
  const takeNote = () => {
    for (const service of swarm.view.all("service"))
      if (!pinOf(swarm, service) || allowsSeveralWriters(swarm, service)) exempt.add(nameOf(service));
  };
  swarm.onService(takeNote);
  swarm.operator.requests.on(({ url }) => url.includes("pin") && takeNote());
  swarm.cluster.restored.on(() => known.clear());
  swarm.cluster.time.every(1_000, () => {
    for (const container of swarm.running) {
      const mount = serverMountOf(container);
      const service = swarm.serviceOf(swarm.taskOf(container));
      if (!mount || !service || !isReplicated(service) || !wasReported(swarm, container)) continue;
      if (mount.kind === "volume" || (mount.source.startsWith(LOCAL_DISK) && replicasOf(service) === 1))
        known.add(filesOf(swarm, container, mount));
    }
  });
  swarm.onContainer("start", (container, task) => {
    const mount = serverMountOf(container);
    if (!mount || task.jobIteration) return;
    takeNote();
    const files = filesOf(swarm, container, mount);
    for (const running of swarm.cluster.host(container.host).machine.running) {
      const other = swarm.taskOf(running);
      const theirs = serverMountOf(running);
      // `oneWriter` checks the tasks of one slot.
      if (!theirs || filesOf(swarm, running, theirs) !== files || swarm.slotOf(other) === swarm.slotOf(task)) continue;
      // As in 0.7, a node of that version lets another program start.
      const isUnseen = !isObserving(swarm) && !known.has(files) && repositoryOf(container) !== repositoryOf(running);
      if (isUnseen || other.jobIteration || exempt.has(nameOf(task)) || exempt.has(nameOf(other)) || doubled.has(files))
        continue;
      // Restored managers know neither these tasks nor what was reported since their backup.
      if (swarm.predatesRestore(other) || swarm.predatesRestore(task)) continue;
      const isVisible =
        swarm.now >
        (running.startedAt ?? 0) +
          SERVER_START_MS +
          swarm.cluster.host(container.host).machine.programOf(container).startMs +
          100;
      const areNamed = [container, running].every(({ request }) => hasDatabaseImage(request.config.Image));
      if (!isVisible && !areNamed && !known.has(files)) doubled.add(files);
      else fail(`${taskName(task)} starts a second server beside ${taskName(other)} on ${mount.source}`);
    }
  });
};

const awaitsWriter = /which writes to the database|has had only one replica|which runs \w+ on/;

export const onlyDatabasesCauseWaits: Invariant = (swarm, fail) => {
  /** The sources on which a service has had a database's image or server. */
  const sources = new Set<string>();
  const sourcesOf = (task: Pick<Task, "spec">) => containerSpecOf(task.spec)?.mounts.map(directoryOf) ?? [];
  /** Also those that have one in their image's volume. */
  const names = new Set<string>();
  swarm.onService((service) => {
    const isDeclared = labelsOf(service)["skein.placement.writers"] === "single";
    if (!isDeclared && !swarm.operator.intentOf(labelsOf(service)).definition.database) return;
    names.add(nameOf(service));
    for (const source of sourcesOf({ spec: service.spec?.task })) sources.add(source);
  });
  swarm.onTask((task) => {
    if (!isLive(task) || !awaitsWriter.test(reasonOf(task)) || names.has(nameOf(task)) || !isObserving(swarm)) return;
    const next = { spec: swarm.serviceOf(task)?.spec?.task };
    if (![task, next].flatMap(sourcesOf).some((source) => sources.has(source)))
      fail(`${taskName(task)} is ${reasonOf(task)}`);
  });
};

/** The operations with which a user gives a slot's files up, or after which nothing says where they are. */
const givesUp = ["release", "unpin", "repin", "rejoin", "clone", "restore", "move", "move volumes off"];

/** Named volumes have tokens. This covers a single replica's local directory, and a database's anonymous volume. */
export const slotsKeepTheirOtherFiles: Invariant = (swarm, fail) => {
  const homes = new Map<
    string,
    { container: SimContainer; mount: SimMount; files: ReturnType<typeof filesOf>; at: number }
  >();
  const keptMountOf = (container: SimContainer, task: Task) => {
    const mount = serverMountOf(container) ?? container.mounts.find(({ target }) => target === "/data");
    if (!mount?.writable || task.jobIteration || task.slot === 0n) return undefined;
    if (mount.source.startsWith(LOCAL_DISK)) return { mount, key: `${swarm.slotOf(task)} ${mount.source}` };
    const isAnonymous = serverMountOf(container) && /^[0-9a-f]{64}$/.test(mount.source);
    return isAnonymous ? { mount, key: `${task.serviceId}.${task.slot}` } : undefined;
  };
  const isKept = (service: Service | undefined, container: SimContainer) =>
    !service || (pinOf(swarm, service) && (replicasOf(service) <= 1 || serverMountOf(container)));
  swarm.cluster.time.every(1_000, () => {
    for (const container of swarm.running) {
      const task = swarm.taskOf(container);
      const service = swarm.serviceOf(task);
      const { mount, key } = keptMountOf(container, task) ?? {};
      if (!mount || !key || !service || !wasReported(swarm, container) || swarm.predatesRestore(task)) continue;
      const isSettled = swarm.services
        .since(service.id, swarm.now - REPORT_MS)
        .every((it) => it && pinOf(swarm, it) && (mount.kind !== "bind" || replicasOf(it) === 1));
      const isAlone =
        swarm.view.tasksOfService(service.id).every((other) => other.id === task.id || !isLive(other)) ||
        mount.kind !== "bind";
      const hasSettled =
        swarm.now > swarm.timesOf(task).running + REPORT_MS && !swarm.didSince(swarm.now - 60_000, ...givesUp);
      if (isSettled && isAlone && hasSettled && task.slot <= replicasOf(service))
        homes.set(key, { container, mount, files: filesOf(swarm, container, mount), at: swarm.now });
    }
  });
  swarm.onService((service) => {
    for (const [key, { container }] of homes)
      if (nameOf(swarm.taskOf(container)) === nameOf(service) && !isKept(service, container)) homes.delete(key);
  });
  swarm.onContainer("start", (container, task) => {
    const { mount, key = "" } = keptMountOf(container, task) ?? {};
    const home = homes.get(key);
    if (!mount || !home || swarm.didSince(home.at, ...givesUp) || filesOf(swarm, container, mount) === home.files)
      return;
    fail(
      `${taskName(task)} starts on ${container.host} without what ${taskName(swarm.taskOf(home.container))} wrote to ${home.mount.source} on ${home.container.host}`,
    );
  });
};

/** Rule 4: a slot that a rollout on trial has not reached keeps its version, as long as that works and is safe. */
import { isDeepStrictEqual } from "node:util";
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import type { SimContainer, SimMount } from "../../fakes/machine.ts";
import { prerequisiteOf } from "../../scenario/workload.ts";
import { onReplacement } from "../causes.ts";
import {
  allOf,
  hasExited,
  type Invariant,
  isLaterVersion,
  isSameVersion,
  type Observer,
  REACTION_MS,
  taskName,
} from "../observer.ts";
import {
  containerSpecOf,
  isFinal,
  isOutdated,
  isPaused,
  isStateful,
  mayBeSameRelease,
  mountSourceOf,
  mountSourcesOf,
  rolloutOf,
  servicesAtCreation,
} from "../specs.ts";
import {
  continuesRollout,
  hasCertainlyPassed,
  isCautious,
  isKept,
  MARGIN_MS,
  passedAt,
  rolloutBeganAt,
  runningMs,
  workedAt,
} from "../trials.ts";
import { BatchMembers, isProtected } from "./batch-members.ts";

/** A restart with the kept version must be `Running` for this long. */
const RECOVERY_MS = 60_000;

/** `skein.after` and the waits for a pinned slot's data or for another writer keep earlier versions by their own rules. */
function mayKeepForOtherReason(swarm: Observer, task: Task, service: Service): boolean {
  const { name, definition } = swarm.intentOf(service);
  const hasOwnConstraints = !isDeepStrictEqual(
    task.spec?.placement?.constraints ?? [],
    service.spec?.task?.placement?.constraints ?? [],
  );
  if (prerequisiteOf(name, definition) !== undefined) return true;
  return definition.stay === true && (hasOwnConstraints || bringsNewWriter(swarm, task, service));
}

/** Whether the spec, unlike the task, puts its program on a volume that another service mounts. */
function bringsNewWriter(swarm: Observer, task: Task, service: Service): boolean {
  const next = { ...task, spec: service.spec?.task };
  const programOf = ({ spec }: Task) => {
    const { image = "", command, args } = containerSpecOf(spec) ?? {};
    return [image.split(/[:@]/)[0], command, args];
  };
  const isSameProgram = isDeepStrictEqual(programOf(task), programOf(next));
  const added = mountSourcesOf(next).filter((source) => !isSameProgram || !mountSourcesOf(task).includes(source));
  const mountsAdded = (other: Task) => mountSourcesOf(other).some((source) => added.includes(source));
  return swarm.tasks.values().some((other) => other.serviceId !== service.id && mountsAdded(other));
}

const hasItsNetworks = (task: Task, { spec }: Service): boolean =>
  (task.spec?.networks ?? []).every(({ target }) => spec?.task?.networks.some((network) => network.target === target));

const keepsItsPin = (swarm: Observer, task: Task, service: Service): boolean =>
  !swarm.intentOf(task).definition.stay ||
  swarm.intentOf(service).definition.stay ||
  service.spec?.mode.case === "global";

const publishAddressIn = (annotations: Task["serviceAnnotations"]) => annotations?.labels["skein.publish.address"];

/** No deploy has allowed the task's version on other nodes, networks, ports or addresses. */
const staysWithinItsSpec = (task: Task, { spec }: Service): boolean =>
  publishAddressIn(task.serviceAnnotations) === publishAddressIn(spec?.annotations) &&
  (task.spec?.placement?.constraints ?? []).every((text) => spec?.task?.placement?.constraints.includes(text)) &&
  (spec?.task?.networks ?? []).every(({ target }) => task.spec?.networks.some((own) => own.target === target)) &&
  (spec?.endpoint?.ports ?? []).every(({ publishedPort }) =>
    task.endpoint?.spec?.ports.some((own) => own.publishedPort === publishedPort),
  );

function canRunAgain(swarm: Observer, task: Task, service: Service): boolean {
  const { image = "", imagePin, registryImage, secrets = [] } = containerSpecOf(task.spec) ?? {};
  return (
    Boolean(image.includes("@") || imagePin || registryImage?.digest) &&
    secrets.every(({ secretId }) => swarm.view.get("secret", secretId)) &&
    hasItsNetworks(task, service) &&
    keepsItsPin(swarm, task, service) &&
    staysWithinItsSpec(task, service)
  );
}

/** Whether a later version may have started on data that the task writes, or that its successor would. */
function mayBeOvertaken(swarm: Observer, task: Task, service: Service): boolean {
  const { mount, stay, mode } = swarm.intentOf(task).definition;
  const staysOnNode = hasExited(task) && (stay || mode) && swarm.isAvailable(task.nodeId);
  const isLocal = staysOnNode && (mount === "volume" || mount === "shared volume");
  return swarm.historyOf(service.id).some((other) => {
    const isLater = isLaterVersion(other, task) || !isOutdated(other, service);
    if (!isLater || !swarm.containers.has(other.id) || !isStateful(task) || !isStateful(other)) return false;
    return mountSourceOf(other) === mountSourceOf(task) && (!isLocal || other.nodeId === task.nodeId);
  });
}

const unreachedSlotsContinue: Invariant = (swarm, fail) => {
  const batch = new BatchMembers(swarm);
  /** The versions of each service that have passed their trials. */
  const passed = new Set<string>();
  swarm.onService(
    (_, old) => old && hasCertainlyPassed(swarm, old) && passed.add(`${old.id} ${old.specVersion?.index}`),
  );
  onReplacement(swarm, (task, replaced, service) => {
    if (!isOutdated(replaced, service) || swarm.isFailedFetch(task) || !isCautious(swarm, service)) return;
    if (!passed.has(`${service.id} ${replaced.specVersion?.index}`) || !isProtected(swarm, service)) return;
    // A task that is never restarted ends with its node, as on Docker. Only the update fills its slot again.
    if (swarm.intentOf(replaced).definition.restart === "none" && !swarm.isAvailable(replaced.nodeId)) return;
    // A slot whose restarts have ended is broken, so rule 3 gives it a turn outside the batch.
    if (isFinal(swarm, replaced) && !swarm.recentServices(service.id).every(isPaused)) return;
    const { before, after } = swarm.neighboursOf(replaced);
    const since = swarm.timesOf(before.findLast((other) => !isSameVersion(other, replaced)) ?? replaced).created;
    const isLaterInSlot = (other: Task) =>
      other.id !== task.id && swarm.slotOf(other) === swarm.slotOf(task) && isLaterVersion(other, replaced);
    const later = swarm.historyOf(service.id).filter(isLaterInSlot);
    const isReached = after.length > 1 || later.some((other) => swarm.timesOf(other).created >= since);
    if (isReached || !swarm.recentServices(service.id).every((recent) => isSameVersion(recent, service))) return;
    const { turns, failureRatio } = rolloutOf(swarm, service);
    const others = batch.of(service);
    others.delete(swarm.slotOf(task));
    const hasNoTurn =
      failureRatio === 0 &&
      others.size >= turns &&
      workedAt(swarm, replaced, rolloutBeganAt(swarm, service) - REACTION_MS);
    if (!hasNoTurn && !swarm.recentServices(service.id).every(isPaused)) return;
    const mayHaveRelapsed =
      !isSameVersion(replaced, servicesAtCreation(swarm, replaced).at(-1)) &&
      hasExited(replaced) &&
      !(runningMs(swarm, replaced) > RECOVERY_MS + 2 * MARGIN_MS && swarm.isPrompt(swarm.timesOf(replaced).running));
    if (mayHaveRelapsed || swarm.didSince(swarm.decidedSince, "release")) return;
    if (canRunAgain(swarm, replaced, service) && !mayBeOvertaken(swarm, replaced, service))
      fail(`${taskName(replaced)} loses its version to ${taskName(task)}, outside its turn`);
  });
};

/** No slot keeps its version without the rules, after the trial, or after a restart that did not last. */
const keptVersionsAreJustified: Invariant = (swarm, fail) =>
  swarm.onNewTask((task, service) => {
    if (service.jobStatus || !isOutdated(task, service) || mayKeepForOtherReason(swarm, task, service)) return;
    const isAlike = (it: Service) => isSameVersion(it, service) && isCautious(swarm, it) === isCautious(swarm, service);
    if (!swarm.recentServices(service.id).every(isAlike)) return;
    const refuse = (why: string) => fail(`${taskName(task)} keeps its version ${why}`);
    if (!isCautious(swarm, service)) return refuse("in a rollback, under continue or with the label");
    if (passedAt(swarm, service) < swarm.decidedSince) return refuse("although the rollout has passed");
    const last = swarm.neighboursOf(task).before.findLast((other) => isSameVersion(other, task));
    if (last && !hasItsNetworks(last, service)) return refuse("although the service has left one of its networks");
    if (last && !keepsItsPin(swarm, last, service)) return refuse("although the service is no longer pinned");
    if (last && !staysWithinItsSpec(last, service)) return refuse("on nodes, networks or ports that it never had");
    const [crashed, restart] = swarm.neighboursOf(task).before.slice(-2);
    if (!crashed || !restart || !hasExited(crashed) || !hasExited(restart) || swarm.predatesRestore(crashed)) return;
    const { created, running, ended, givenUp } = swarm.timesOf(restart);
    const isRestart =
      isKept(swarm, restart) && swarm.timesOf(crashed).ended <= created && created > rolloutBeganAt(swarm, service);
    if (isRestart && ended < givenUp && ended - running < RECOVERY_MS - 2 * MARGIN_MS && swarm.isPrompt(created))
      refuse(`although its restart ${taskName(restart)} did not last`);
  });

const isLocal = ({ kind }: SimMount): boolean => kind === "volume" || kind === "bind";

/** A local volume or a directory on another node is other data. */
const sharesData = (first: SimContainer, second: SimContainer): boolean =>
  first.mounts.some(
    (mount) =>
      mount.writable &&
      mount.kind !== "socket" &&
      second.mounts.some(({ source, writable }) => writable && source === mount.source) &&
      (!isLocal(mount) || first.host === second.host),
  );

/** Only a rollback or a deploy starts an earlier version on data that a new process has started on. This covers pinned services. */
const slotsNeverGoBack: Invariant = (swarm, fail) => {
  /** By service, since when the starts of new processes count: a rollout inherits them from one that has not passed. */
  const countedSince = new Map<string, number>();
  swarm.onService((service, old) => {
    const isInherited =
      old && isCautious(swarm, service) && (continuesRollout(old, service) || isProtected(swarm, old));
    if (!isInherited && !isSameVersion(service, old)) countedSince.set(service.id, swarm.now);
  });
  swarm.onContainer("start", (container, task) => {
    const service = swarm.serviceOf(task);
    if (!service || !isCautious(swarm, service) || !isOutdated(task, service) || !isKept(swarm, task)) return;
    const { created } = swarm.timesOf(task);
    if (!swarm.isPrompt(created) || swarm.didSince(0, "restore")) return;
    const { name, definition } = swarm.intentOf(service);
    if (prerequisiteOf(name, definition)) return;
    // Once a deploy has started the task's version on the data again, only the starts after that one count.
    const returnedAt = Math.max(
      ...swarm.historyOf(service.id).map((other) => {
        const process = swarm.containers.get(other.id);
        const isReturn =
          isLaterVersion(other, task) && mayBeSameRelease(task.spec, other.spec) && !isKept(swarm, other);
        return isReturn && process && sharesData(container, process) ? (process.startedAt ?? 0) : 0;
      }),
    );
    const newer = swarm.historyOf(service.id).find((other) => {
      const process = swarm.containers.get(other.id);
      const times = swarm.timesOf(other);
      if (process?.startedAt === undefined || times.created < (countedSince.get(service.id) ?? 0)) return false;
      const isNewer = isLaterVersion(other, task) && !isKept(swarm, other);
      // The managers must have heard of the start.
      const isKnown = Math.min(times.running, times.ended) < created - MARGIN_MS;
      if (!isNewer || !isKnown || mayBeSameRelease(task.spec, other.spec)) return false;
      const hasTakenSlot =
        other.id === swarm.neighboursOf(task).before.at(-1)?.id &&
        !rolloutOf(swarm, service).startFirst &&
        !other.startFirst &&
        times.givenUp >= created;
      return hasTakenSlot || (sharesData(container, process) && process.startedAt > returnedAt);
    });
    if (newer) fail(`${taskName(task)} returns to an earlier version after ${taskName(newer)} has started`);
  });
};

export const unreachedSlotsKeepTheirVersion = allOf(unreachedSlotsContinue, keptVersionsAreJustified, slotsNeverGoBack);

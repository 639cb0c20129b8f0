/** What the clients of a task that is replaced can rely on. */
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import type { SimContainer } from "../fakes/machine.ts";
import { type Invariant, isUp, isWanted, type Observer, stateOf, taskName } from "./observer.ts";
import { isStateful } from "./specs.ts";

const DOCKER_MS = 2_000;
/** A node polls, and its timers may be late. */
const SLACK_MS = 500;

const othersInSlot = (swarm: Observer, container: SimContainer): SimContainer[] =>
  swarm.running.filter(
    (other) => other !== container && swarm.slotOf(swarm.taskOf(other)) === swarm.slotOf(swarm.taskOf(container)),
  );

export const drainingIsBounded: Invariant = (swarm, fail) =>
  swarm.onContainer("kill", (container, task) => {
    const { withdrawnAt = swarm.now, unlistedAt = swarm.now, request } = container;
    const serves = request.config.Cmd?.[1];
    if (!serves || task.networks.length === 0) return;
    const ms = Math.ceil(swarm.now - withdrawnAt);
    const report = (why: string) => fail(`${taskName(task)} is signalled ${ms} ms after its withdrawal, ${why}`);
    // A second withdrawal, as by a node that leaves during the drain, changes nothing for the clients.
    if (Math.ceil(swarm.now - unlistedAt) < DOCKER_MS) report("sooner than on Docker");
    if (ms <= DOCKER_MS + SLACK_MS || swarm.cluster.faultyUntil >= withdrawnAt) return;

    const hasRun = ({ startedAt = Infinity }: SimContainer) => startedAt < swarm.now - SLACK_MS;
    if (isStateful(task) && othersInSlot(swarm, container).some(hasRun)) report("beside a second writer");
    const label = task.serviceAnnotations?.labels["skein.drain.timeout"];
    if (label) {
      if (ms > Number.parseInt(label, 10) * 1000 + SLACK_MS) report(`with a timeout of ${label}`);
      return;
    }
    if (serves === "clients and peers" && (isStateful(task) || ms > 10_000 + SLACK_MS)) report("although it has peers");
    const isSubstitute = (other: SimContainer) =>
      swarm.taskOf(other).serviceAnnotations?.name === task.serviceAnnotations?.name &&
      hasRun(other) &&
      Math.min(other.withdrawnAt ?? Infinity, other.exitedAt ?? Infinity) > swarm.now - SLACK_MS;
    if (!swarm.containers.values().some(isSubstitute)) report("although no other task serves");
  });

/** Gossip is not simulated, so this checks the announcements by which nodes choose between two tasks of a slot. */
export const clientsFollowTheSuccessor: Invariant = (swarm, fail) =>
  swarm.onContainer("announce", (container, task) => {
    const { generation } = container;
    if (isStateful(task) !== (generation !== undefined)) fail(`${taskName(task)} is announced with the wrong state`);
    for (const other of othersInSlot(swarm, container)) {
      const earlier = swarm.taskOf(other);
      // Tasks that the managers have forgotten are ordered by their clocks alone.
      if (!generation || !other.generation || !swarm.view.get("task", earlier.id) || swarm.predatesRestore(earlier))
        continue;
      if (!swarm.neighboursOf(task).before.includes(earlier)) continue;
      if (generation.createdAt <= other.generation.createdAt)
        fail(`${taskName(task)} does not supersede ${taskName(earlier)}`);
      if (generation.isFinal && isWanted(earlier))
        fail(`${taskName(earlier)} could not take over if ${taskName(task)} failed`);
    }
  });

/** The time for a predecessor's report to reach its successor's node. */
const REPORT_MS = 3_000;

export const successorsListenFirst: Invariant = (swarm, fail) =>
  swarm.onTask((task, old) => {
    const container = swarm.containers.get(task.id);
    if (!container || !isUp(task) || stateOf(old) === TaskState.RUNNING || !task.startFirst) return;
    const { NetworkMode } = container.request.hostConfig;
    if (!task.endpoint?.ports.length || NetworkMode === "host") return;
    const hasListened = (own: SimContainer, ms: number) => swarm.cluster.host(own.host).machine.hasListened(own, ms);
    if (container.status !== "running" || hasListened(container, 0)) return;
    // A node that is cut off may count as down, and then its task does not count as serving.
    if (swarm.cluster.faultyUntil + REPORT_MS >= (container.startedAt ?? 0)) return;
    const sinceStartMs = swarm.now - (container.startedAt ?? 0);
    for (const other of othersInSlot(swarm, container)) {
      const earlier = swarm.view.get("task", other.taskId);
      if (earlier && isUp(earlier) && hasListened(other, sinceStartMs + REPORT_MS))
        fail(`${taskName(task)} is Running with closed ports, while ${taskName(earlier)} serves`);
    }
  });

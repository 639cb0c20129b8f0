/** Nodes are given up only with reason, and what the managers hand out to them is unique. */
import { NodeStatus_State, PortConfig_PublishMode, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import type { SimContainer } from "../fakes/machine.ts";
import { type Invariant, stateOf, taskName } from "./observer.ts";

/** Docker waits 15 s for a heartbeat. */
const SILENCE_MS = 14_500;
/** The longest that an agent takes to reconnect, or a leader to write its decision. */
const AFTERMATH_MS = 20_000;
const RESTORE_WAIT_MS = 30_000;
/** From a node's registration until its first heartbeat is recorded, with a slow store. */
const REPORT_MS = 3_000;
/** Above the longest grace period of a scenario. */
const LONGEST_STOP_MS = 120_000;

export const respondingNodesAreNotDown: Invariant = (swarm, fail) =>
  void swarm.cluster.changes.on(({ kind, object, old }) => {
    if (
      kind !== "node" ||
      object.status?.state !== NodeStatus_State.DOWN ||
      old?.status?.state === NodeStatus_State.DOWN
    )
      return;
    const { cluster, decidedSince } = swarm;
    const { offlineUntil, heartbeats, nodeId } = cluster.host(object.id);
    // A silence may have ended while the decision was being written.
    const times = [...heartbeats.slice(heartbeats.findLastIndex((at) => at < decidedSince)), cluster.now];
    const silentMs = Math.round(Math.max(...times.map((at, index) => at - (times[index - 1] ?? at))));
    if (nodeId !== object.id || cluster.now < offlineUntil + AFTERMATH_MS) return;
    if (silentMs >= SILENCE_MS && cluster.now < cluster.faultyUntil + AFTERMATH_MS) return;
    fail(`${object.id} is Down although its host responds; it was silent for ${silentMs} ms`);
  });

export const allocationsAreUnique: Invariant = (swarm, fail) =>
  void swarm.cluster.commits.on((changes) => {
    if (
      changes.every(
        ({ kind, object, old }) =>
          kind === "task" && stateOf(old) >= TaskState.ASSIGNED && object.networks === old?.networks,
      )
    )
      return;
    const owners = new Map<string, string>();
    const claim = (owner: string, resources: string[]) => {
      for (const resource of resources.filter(Boolean)) {
        if (owners.has(resource)) fail(`${owners.get(resource)} and ${owner} both have ${resource}`);
        owners.set(resource, owner);
      }
    };
    for (const { id, attachments } of swarm.view.all("node"))
      claim(
        id,
        attachments.flatMap(({ addresses }) => addresses),
      );
    for (const { spec, endpoint } of swarm.view.all("service")) {
      const ports = endpoint?.ports.filter(({ publishMode }) => publishMode === PortConfig_PublishMode.INGRESS) ?? [];
      const vips = endpoint?.virtualIps.map(({ addr }) => addr) ?? [];
      claim(spec?.annotations?.name ?? "", [...vips, ...ports.map(({ publishedPort }) => `port ${publishedPort}`)]);
    }
    for (const task of swarm.view.all("task")) {
      if (stateOf(task) > TaskState.RUNNING) continue;
      claim(
        taskName(task),
        task.networks.flatMap(({ addresses }) => addresses),
      );
      if (stateOf(task) < TaskState.ASSIGNED || task.desiredState >= TaskState.SHUTDOWN) continue;
      const ports = task.endpoint?.ports.filter(({ publishMode }) => publishMode === PortConfig_PublishMode.HOST) ?? [];
      claim(
        taskName(task),
        ports.map(({ publishedPort }) => `port ${publishedPort} on ${task.nodeId}`),
      );
    }
  });

/**
 * After a restore, the managers cannot know the addresses on a node that stays away for 30 s, or that the backup's own
 * addresses were passed on. Only those may be used twice, and only until the node has stopped its forgotten task.
 */
export const containersHaveUniqueAddresses: Invariant = (swarm, fail) => {
  const { cluster } = swarm;
  const addresses = new Map<string, string[]>();
  /** For the tasks that got their addresses since the last restore: the nodes that were overdue at the time. */
  const overdueAt = new Map<string, string[]>();
  /** The tasks that existed before the last restore, and the nodes that have not been connected since. */
  let [earlier, away] = [new Set<string>(), [] as string[]];
  cluster.restored.on(() => {
    overdueAt.clear();
    [earlier, away] = [new Set(swarm.tasks.keys()), cluster.hosts.map(({ nodeId }) => nodeId)];
  });
  cluster.changes.on(({ kind, object }) => {
    if (kind !== "node" || object.status?.state !== NodeStatus_State.READY) return;
    const { leader, restoredAt } = cluster;
    cluster.time.after(REPORT_MS, () => {
      const isConnected =
        leader && leader === cluster.leader && cluster.host(object.id).faultyUntil < cluster.now - REPORT_MS;
      if (isConnected && restoredAt === cluster.restoredAt) away = away.filter((name) => name !== object.id);
    });
  });
  swarm.onTask((task, old) => {
    if (task.networks.length === 0 || old?.networks.length) return;
    overdueAt.set(task.id, cluster.now >= cluster.restoredAt + RESTORE_WAIT_MS ? away : []);
  });
  const isExcused = (forgotten: SimContainer, other: SimContainer) =>
    earlier.has(forgotten.taskId) && (overdueAt.get(other.taskId)?.includes(swarm.taskOf(forgotten).nodeId) ?? true);
  const twinsOf = (one: SimContainer) =>
    swarm.running.filter(
      ({ id }) => id !== one.id && addresses.get(id)?.some((address) => addresses.get(one.id)?.includes(address)),
    );
  const describe = (one: SimContainer, other: SimContainer) =>
    `${taskName(swarm.taskOf(one))} runs with an address of ${taskName(swarm.taskOf(other))}`;
  swarm.onContainer("start", (container, task) => {
    addresses.set(
      container.id,
      task.networks.flatMap((network) => network.addresses),
    );
    const other = twinsOf(container).find((one) => !isExcused(one, container) && !isExcused(container, one));
    if (other) fail(describe(container, other));
  });
  swarm.onLasting(
    LONGEST_STOP_MS,
    () => swarm.running.flatMap((one) => twinsOf(one).map((other) => describe(one, other))),
    fail,
  );
};

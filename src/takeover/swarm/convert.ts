/** What must change in the swarm's objects when their managers change between Docker and Skein. Pure. */
import { clone, create } from "@bufbuild/protobuf";
import { DurationSchema } from "@bufbuild/protobuf/wkt";
import type { Cluster, Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Membership, type ServiceSpec, ServiceSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import {
  ManagerStatusSchema,
  NodeStatus_State,
  RaftMemberStatus_Reachability,
  TaskState,
  UpdateStatus_UpdateState,
  type Version,
} from "#proto/docker/swarmkit/types_pb.js";
import { UNLOCK_SUBSYSTEM } from "../../swarm/manager/membership/keys/autolock.ts";
import { isDirty } from "../../swarm/manager/deciding/plan/tasks/task.ts";
import { isDesiredRunning, isOver, stateOf } from "../../swarm/manager/common/tasks.ts";
import { decodeTmpfsOptions } from "../../swarm/specs/tmpfs-options.ts";
import { ObjectTables, type Reader } from "../../swarm/store/memory.ts";
import { objectKinds, withVersion } from "../../swarm/store/objects.ts";
import type { SwarmSummary } from "./types.ts";

const DOCKER_UNLOCK_SUBSYSTEM = "swarm-manager";
/** The first Docker release whose API has tmpfs options. */
const TMPFS_OPTIONS_SINCE = 27;

function copyOf(source: Reader): ObjectTables {
  const copy = new ObjectTables();
  for (const kind of objectKinds) for (const object of source.all(kind)) copy.put(kind, object);
  return copy;
}

const withUnlockSubsystem = (cluster: Cluster, from: string, subsystem: string): Cluster => ({
  ...cluster,
  unlockKeys: cluster.unlockKeys.map((key) => (key.subsystem === from ? { ...key, subsystem } : key)),
});

export interface ImportedObjects {
  readonly objects: Reader;
  /**
   * The store's revision must be above this before it is served, or an update could reuse an old task's spec version.
   */
  readonly highestSpecVersion: bigint;
}

/** Converts Docker's swarm objects for Skein. `self` is the node that becomes the only manager. */
export function fromDocker(source: Reader, self: { nodeId: string; addr: string }): ImportedObjects {
  const objects = copyOf(source);
  for (const cluster of source.all("cluster")) {
    objects.put("cluster", withUnlockSubsystem(cluster, DOCKER_UNLOCK_SUBSYSTEM, UNLOCK_SUBSYSTEM));
  }
  // Set the manager status, which Docker does not store. Nodes that get an empty list of managers forget theirs.
  const { REACHABLE } = RaftMemberStatus_Reachability;
  const status = create(ManagerStatusSchema, { raftId: 1n, addr: self.addr, leader: true, reachability: REACHABLE });
  for (const node of source.all("node")) {
    // Every `docker node update` resets the membership, which Docker ignores and Skein's orchestrator does not.
    const spec = node.spec && { ...node.spec, membership: NodeSpec_Membership.ACCEPTED };
    objects.put("node", { ...node, spec, managerStatus: node.id === self.nodeId ? status : undefined });
  }
  let highestSpecVersion = 0n;
  for (const service of source.all("service")) {
    const tasks = source.tasksOfService(service.id);
    // Spec versions are Raft indexes, far above a new etcd's revisions. Only their order matters, so each is replaced
    // with its rank.
    const used = [service.specVersion, service.previousSpecVersion, ...tasks.map((task) => task.specVersion)];
    const sorted = [...new Set([0n, ...used.map((version) => version?.index ?? 0n)])].sort((a, b) => (a < b ? -1 : 1));
    const ranks = new Map(sorted.map((index, rank) => [index, BigInt(rank)]));
    const ranked = (version: Version | undefined) => version && { ...version, index: ranks.get(version.index) ?? 0n };
    if (sorted.length - 1 > highestSpecVersion) highestSpecVersion = BigInt(sorted.length - 1);
    const { specVersion, previousSpecVersion } = service;
    objects.put("service", {
      ...service,
      specVersion: ranked(specVersion),
      previousSpecVersion: ranked(previousSpecVersion),
    });
    for (const task of tasks) objects.put("task", { ...task, specVersion: ranked(task.specVersion) });
  }
  return { objects, highestSpecVersion };
}

/**
 * Marks the ready nodes as unknown. A new leader does that too, but only after it has started to serve reads, and
 * until then a node would appear to have connected to it.
 */
export function withNodesUnknown(source: Reader): Reader {
  const objects = copyOf(source);
  const unknown = { state: NodeStatus_State.UNKNOWN, message: "not connected since the takeover" };
  for (const node of source.all("node")) {
    if (node.status?.state !== NodeStatus_State.READY) continue;
    objects.put("node", { ...node, status: { ...node.status, ...unknown } });
  }
  return objects;
}

/**
 * Converts Skein's swarm objects for Docker. `index` is the Raft index of the export, above every version in the store.
 * `dockerVersion` is a release such as "28.5.2".
 */
export function swarmStateForDocker(source: Reader, index: bigint, dockerVersion: string): Reader {
  const major = Number.parseInt(dockerVersion, 10);
  const objects = copyOf(source);
  for (const cluster of source.all("cluster")) {
    objects.put("cluster", {
      ...withUnlockSubsystem(cluster, UNLOCK_SUBSYSTEM, DOCKER_UNLOCK_SUBSYSTEM),
      schemaVersion: 0,
    });
  }
  for (const node of source.all("node")) objects.put("node", { ...node, managerStatus: undefined });
  for (const kind of ["pin", "slot"] as const) for (const { id } of source.all(kind)) objects.remove(kind, id);
  // Docker would let any service mount them.
  for (const { id, internal } of source.all("secret")) if (internal) objects.remove("secret", id);
  for (const service of source.all("service")) {
    // Docker gives the next spec the service's version, which therefore must differ from every task's spec version.
    const [spec, previousSpec] = [service.spec, service.previousSpec].map(
      (version) => version && asDockerStores(version, source, major),
    );
    const exported = withVersion(
      {
        ...service,
        spec,
        previousSpec,
        jobRuns: undefined,
        proofs: undefined,
        rollout: undefined,
        skipped: undefined,
        readsPinnedVolume: false,
        volumesWithOptions: [],
      },
      index,
    );
    objects.put("service", exported);
    for (const task of source.tasksOfService(service.id)) {
      const isCurrent = task.desiredState <= TaskState.RUNNING && !isOver(task);
      if (isCurrent && !isDirty(service, task, source.get("node", task.nodeId))) {
        objects.put("task", withCurrentSpec(task, exported));
      }
    }
  }
  return objects;
}

/**
 * Gives an up-to-date task its service's exact spec. Docker compares specs literally, and would replace tasks whose
 * spec Skein found equivalent to the service's.
 */
const withCurrentSpec = (task: Task, { spec, specVersion }: Service): Task => ({
  ...task,
  spec: spec?.task,
  specVersion,
  endpoint: task.endpoint && { ...task.endpoint, spec: spec?.endpoint },
});

function asDockerStores(given: ServiceSpec, source: Reader, major: number): ServiceSpec {
  const spec = clone(ServiceSpecSchema, given);
  if (spec.task?.runtime.case !== "container") return spec;
  const { configs, healthcheck, mounts, secrets } = spec.task.runtime.value;
  // Skein renames the earlier versions of a stack's secrets and configs. Docker rejects a reference by a former name.
  for (const secret of secrets)
    secret.secretName = source.get("secret", secret.secretId)?.spec?.annotations?.name ?? secret.secretName;
  for (const config of configs)
    config.configName = source.get("config", config.configId)?.spec?.annotations?.name ?? config.configName;
  // Write zero values as the target Docker release does, so that `service scale` and an unchanged `stack deploy`
  // compare equal. Releases without start intervals drop that field when they load the store, but all of them keep
  // tmpfs options.
  if (healthcheck) healthcheck.startInterval ??= create(DurationSchema);
  for (const { tmpfsOptions } of mounts) {
    if (!tmpfsOptions || decodeTmpfsOptions(tmpfsOptions.options).length > 0) continue;
    tmpfsOptions.options = major < TMPFS_OPTIONS_SINCE ? "" : "null";
  }
  return spec;
}

export const isLiveTask = (task: Task | undefined): boolean =>
  task !== undefined && isDesiredRunning(task) && !isOver(task);

/** A task of a replicated or global service that runs and is meant to. */
export const isServing = (task: Task): boolean =>
  task.serviceId !== "" && task.desiredState === TaskState.RUNNING && stateOf(task) === TaskState.RUNNING;

export const isUpdating = ({ updateStatus }: Service): boolean =>
  updateStatus?.state === UpdateStatus_UpdateState.UPDATING ||
  updateStatus?.state === UpdateStatus_UpdateState.ROLLBACK_STARTED;

export const taskName = ({ nodeId, serviceAnnotations, slot }: Task): string =>
  `${serviceAnnotations?.name}.${slot > 0n ? slot : nodeId}`;

export function summarizeSwarm(objects: Reader, ownId: string): SwarmSummary {
  const ready = objects.all("node").filter(({ status }) => status?.state === NodeStatus_State.READY);
  return {
    readyNodes: ready.map(({ description, id }) => ({ id, hostname: description?.hostname ?? id })),
    tasks: objects
      .all("task")
      .filter((task) => isServing(task) && task.nodeId !== ownId)
      .map((task) => ({ id: task.id, name: taskName(task), nodeId: task.nodeId })),
  };
}

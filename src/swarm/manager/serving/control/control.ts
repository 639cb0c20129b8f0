/** The control API: implements `docker service|network|node|secret|config|swarm` on top of the store. */
import type { Duplex } from "node:stream";
import { create, equals } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { NetworkSchema, type Node, type Service, ServiceSchema } from "#proto/docker/swarmkit/objects_pb.js";
import {
  ClusterSpecSchema,
  type NetworkSpec,
  NetworkSpecSchema,
  type NodeSpec,
  NodeSpec_Membership,
  NodeSpecSchema,
  type ServiceSpec,
  ServiceSpecSchema,
  TaskSpecSchema,
} from "#proto/docker/swarmkit/specs_pb.js";
import {
  BlacklistedCertificateSchema,
  NodeRole,
  NodeStatus_State,
  TaskState,
  VersionSchema,
} from "#proto/docker/swarmkit/types_pb.js";
import { notFound } from "../../../../base/errors.ts";
import { swarmId } from "../../../../base/id.ts";
import { labelProblem } from "../../../../base/labels/validate.ts";
import type { Clock } from "../../../../base/time/clock.ts";
import { validityOf } from "../../../ca/certificates.ts";
import { formatUnlockKey } from "../../../ca/encryption-at-rest.ts";
import { lastRebalanceAt } from "../../../status/move-status.ts";
import { removeReleasesOfEmptyStack } from "../../../releases/removal.ts";
import { initialHold, stackOf } from "../../../specs/start-order.ts";
import type { Reader } from "../../../store/memory.ts";
import { type ObjectKind, type ObjectOf, versionOf } from "../../../store/objects.ts";
import type { ObjectStore } from "../../../store/store.ts";
import type { Transaction } from "../../../store/transaction.ts";
import type { ControlApi } from "../../../types.ts";
import { AllocatorState } from "../../deciding/allocator/state.ts";
import { withClusterDefaults } from "../../membership/bootstrap.ts";
import { PREDEFINED_LABEL } from "../../common/defaults.ts";
import { rootAfter } from "../../membership/ca/desired-root-ca.ts";
import type { ExternalCaSource } from "../../membership/ca/external-cas.ts";
import {
  dataApi,
  dropPinsOfNode,
  incomingTasks,
  removeServiceWithData,
  slotVolumes,
  storedInputs,
  storeNewService,
  writeService,
} from "../../deciding/volumes/index.ts";
import { generatesUnlockKey, unlockKeyOf } from "../../membership/keys/autolock.ts";
import { rotationsDue } from "../../membership/keys/network-keys.ts";
import type { LogBroker } from "../logs/log-broker.ts";
import { nextRollout, rolloutAfterDeploy } from "../../deciding/records/rollout.ts";
import { rollbackTargetAfter, rolledBack } from "../../deciding/plan/rollouts/rollback-target.ts";
import { readSlots } from "../../deciding/plan/slots/scaling.ts";
import { withSlotRecords } from "../../deciding/migrations/slots.ts";
import { hasFailedOver } from "../../deciding/records/slot.ts";
import { isUpdatePaused } from "../../deciding/records/update-status.ts";
import {
  defaultEncryptionOf,
  wireguardDefaultObstacles,
  withDefaultEncryption,
} from "../../deciding/overlay/default-encryption.ts";
import { orphanTasksOf, removeOnRequest, requestMove } from "../../deciding/plan/requests.ts";
import { previewNode, previewService } from "../../deciding/preview.ts";
import { possibleReplacements } from "../../deciding/plan/fetching/fetch-rules.ts";
import { planRebalance } from "../../deciding/scheduler/rebalance.ts";
import { isDrained, isJob, isOver, isReconnecting } from "../../common/tasks.ts";
import { checkCluster, updatedCluster } from "./cluster.ts";
import { dependencyApi } from "./dependencies.ts";
import { rpcError } from "../../common/errors.ts";
import { atSpecVersion, atVersion, canonicalMessage, creating } from "./preconditions.ts";
import { checkDemotable, checkPromotable } from "./roles.ts";
import { removeOneOffsOf } from "./one-offs.ts";
import { serviceStopApi } from "./service-stop.ts";
import { checkNetwork, checkService, resolveNetworks, usersOfNetwork } from "../../deciding/validation/specs.ts";
import { keepsRun } from "../../deciding/jobs/record.ts";
import { createdJob, runJob, stopJob, updatedJob } from "../../deciding/jobs/transitions.ts";
import { rollbackRefusal } from "../../deciding/validation/rollback-refusal.ts";
import { isIngress } from "../../../specs/ingress.ts";
import { isInternalSecret } from "../../../store/internal-secrets.ts";

interface ControlOptions {
  readonly store: ObjectStore;
  readonly clusterId: string;
  readonly clock: Clock;
  readonly allocated: () => AllocatorState;
  readonly logs: LogBroker;
  readonly connect: (nodeId: string) => Promise<Duplex>;
  readonly authorities: ExternalCaSource;
  /** Resolves when the store has the task statuses that the nodes have now. */
  readonly awaitTaskReports?: () => Promise<void>;
  /** The managers, other than this node, whose etcd works right now. */
  readonly checkManagers?: (except: string) => Promise<ReadonlySet<string>>;
  /**
   * Runs `work` after writes have switched to a newly generated data key, and before existing values are re-encrypted.
   */
  readonly underFreshKey: (work: () => Promise<void>) => Promise<void>;
}

export function createControl(options: ControlOptions): ControlApi {
  const { store, clusterId } = options;
  const current = <K extends ObjectKind>(kind: K, id: string): ObjectOf<K> => {
    const object = store.view.get(kind, id);
    if (!object) throw notFound(`${kind} ${id} not found`);
    return object;
  };
  return {
    cluster: () => current("cluster", clusterId),
    catchUp: () => Promise.resolve(),
    catchUpWithLeader: async () => options.awaitTaskReports?.(),
    isLeader: () => true,
    warnings: () => [],
    draft() {
      const copy = store.fork();
      return createControl({ ...options, store: copy, allocated: () => AllocatorState.of(copy.view, options.clock) });
    },
    named: (kind, name) => {
      const found = store.view.byName(kind, name);
      return found?.spec?.annotations?.name === name && !isInternalSecret(found) ? found : undefined;
    },
    unlockKey: async () => {
      const key = unlockKeyOf(current("cluster", clusterId));
      return key ? formatUnlockKey(key) : "";
    },
    updateCluster: async (version, given, rotation) => {
      const spec = withClusterDefaults(canonicalMessage(ClusterSpecSchema, given));
      const before = current("cluster", clusterId);
      checkCluster(spec);
      const rootCa = await rootAfter(before, spec, options.clock.now(), options.authorities);
      const write = () =>
        store.updateForUser((tx) => {
          const cluster = atVersion(tx, "cluster", clusterId, version);
          const updated = updatedCluster(cluster, spec, rotation);
          tx.update("cluster", { ...updated, rootCa: { ...rootCa, joinTokens: updated.rootCa?.joinTokens } });
        });
      if (generatesUnlockKey(spec, before, rotation.unlockKey)) {
        atVersion(store.view, "cluster", clusterId, version);
        // Rotate the data key first. Anyone with the current one could read the unlock key from the store, and with it
        // every future data key.
        await options.underFreshKey(write);
      } else {
        await write();
      }
      return current("cluster", clusterId);
    },
    setWireguardByDefault: (wireguardByDefault) =>
      store.updateForUser((tx) => {
        const obstacles = wireguardByDefault ? wireguardDefaultObstacles(tx.all("node")) : [];
        if (obstacles.length > 0) throw rpcError("FailedPrecondition", obstacles.join("; "));
        const cluster = tx.get("cluster", clusterId);
        if (cluster) tx.update("cluster", { ...cluster, wireguardByDefault });
      }),

    nodes: () => store.view.all("node"),
    node: (id) => store.view.get("node", id),
    updateNode: async (id, version, given) => {
      const spec = canonicalMessage(NodeSpecSchema, given);
      const demotes = spec.desiredRole !== NodeRole.MANAGER && store.view.get("node", id)?.managerStatus !== undefined;
      const working = demotes ? await options.checkManagers?.(id) : undefined;
      await store.updateForUser((tx) => {
        const before = atVersion(tx, "node", id, version);
        const node = changedNode(before, spec, tx, working);
        const drainedAt = isDrained(before) ? before.drainedAt : timestampFromMs(options.clock.now());
        tx.update("node", { ...node, drainedAt: isDrained(node) ? drainedAt : undefined });
      });
      return current("node", id);
    },
    previewNode: (id, version, given) => {
      const node = atVersion(store.view, "node", id, version);
      return previewNode(
        changedNode(node, canonicalMessage(NodeSpecSchema, given), store.view),
        store.view,
        options.clock,
      );
    },
    removeNode: (id, force) => store.updateForUser((tx) => removeNode(tx, clusterId, id, force, options.clock.now())),

    services: () => store.view.all("service"),
    service: (id) => store.view.get("service", id),
    createService: async (given) => {
      const spec = canonicalMessage(ServiceSpecSchema, given);
      const id = swarmId();
      const work = store.updateForUser((tx) => {
        const resolved = resolveNetworks(spec, tx);
        checkService(resolved, tx);
        const version = create(VersionSchema, { index: store.revision });
        const service = create(ServiceSchema, {
          id,
          spec: resolved,
          specVersion: version,
          startHold: initialHold(spec),
          ...(!isJob({ spec }) && { rollout: nextRollout(version.index) }),
        });
        const wall = options.clock.now();
        storeNewService(tx, isJob(service) ? createdJob(service, wall) : service, wall);
      });
      await creating("service", spec.annotations?.name ?? "", work);
      return current("service", id);
    },
    updateService: async (id, version, given, rollback) => {
      const spec = canonicalMessage(ServiceSpecSchema, given);
      const work = store.updateForUser((tx) => {
        const service = atSpecVersion(tx, id, version);
        const after = rollback ? rolled(service, tx, options) : updatedService(service, spec, tx, options);
        writeService(tx, service, after, options.clock.now());
      });
      await creating("service", spec.annotations?.name ?? "", work);
      return current("service", id);
    },
    previewService: (id, version, given, rollback) => {
      const view = store.view;
      const service = atSpecVersion(view, id, version);
      const after = rollback
        ? rolled(service, view, options)
        : updatedService(service, canonicalMessage(ServiceSpecSchema, given), view, options);
      // Use a version that no task has yet, as a real commit would.
      const specVersion = rollback ? after.specVersion : create(VersionSchema, { index: store.revision + 1n });
      return previewService({ ...after, specVersion }, view, options.clock);
    },
    removeService: (id) =>
      store.updateForUser((tx) => {
        const service = tx.get("service", id);
        if (!service) throw rpcError("NotFound", `service ${id} not found`);
        removeServiceWithData(tx, service, options.clock.now());
        removeOneOffsOf(tx, service);
        removeReleasesOfEmptyStack(tx, stackOf(service.spec), options.clock.now());
      }),
    ...serviceStopApi(store, options.clock),
    runJob: async (id) => {
      await store.updateForUser((tx) => runJob(tx, id, options.clock.now()));
      return current("service", id);
    },
    stopJob: async (id) => {
      await store.updateForUser((tx) => stopJob(tx, id));
      return current("service", id);
    },
    ...dataApi(store, options.clock),
    incomingTasks: (nodeId) => [...incomingTasks(nodeId, store.view), ...possibleReplacements(nodeId, store.view)],

    tasks: () => store.view.all("task"),
    task: (id) => store.view.get("task", id),
    failedOver(tasks) {
      const view = withSlotRecords(store.view, options.clock.now());
      return tasks.filter((task) => hasFailedOver(task, view));
    },
    removeTask: (id) =>
      store.updateForUser((tx) => {
        if (!tx.get("task", id)) throw rpcError("NotFound", `task ${id} not found`);
        removeOnRequest(tx, id);
      }),
    rebalance: async () => {
      // The progress shows the latest rebalance, so this one must be later even if an earlier leader's clock was ahead.
      const requestedAt = timestampFromMs(Math.max(options.clock.now(), lastRebalanceAt(store.view.all("task")) + 1));
      await store.batch(planRebalance(store.view).moves, (tx, { task, to }) =>
        requestMove(tx, task.id, to, requestedAt),
      );
    },
    previewRebalance: () => planRebalance(store.view),

    networks: () => store.view.all("network"),
    network: (id) => store.view.get("network", id),
    createNetwork: (spec) => createNetwork(options, canonicalMessage(NetworkSpecSchema, spec)),
    removeNetwork: (id) => store.updateForUser((tx) => removeNetwork(tx, id)),

    ...dependencyApi(store),

    logs: (selector, logOptions, signal) => options.logs.subscribe(selector, logOptions, signal),
    connect: (nodeId) => options.connect(nodeId),
    onChange: (listener) =>
      store.onCommit((changes) => {
        for (const { action, kind, object, old } of changes)
          if (kind !== "slot" && !isInternalSecret(object)) listener({ action, kind, object, ...(old ? { old } : {}) });
      }),
  };
}

/** Returns the node with the new spec. Throws if the change is not allowed. */
function changedNode(node: Node, spec: NodeSpec, view: Reader, working?: ReadonlySet<string>): Node {
  if (spec.desiredRole !== node.spec?.desiredRole) {
    if (spec.desiredRole === NodeRole.MANAGER) checkPromotable(node, view);
    else checkDemotable(node, view, working);
  }
  if (node.spec?.membership === NodeSpec_Membership.ACCEPTED && spec.membership !== NodeSpec_Membership.ACCEPTED) {
    throw rpcError("InvalidArgument", "the membership of an accepted node cannot be revoked");
  }
  const problem = labelProblem("node", spec.annotations?.labels, node.spec?.annotations?.labels);
  if (problem) throw rpcError("InvalidArgument", problem);
  return { ...node, spec };
}

function removeNode(tx: Transaction, clusterId: string, id: string, force: boolean, now: number): void {
  const node = tx.get("node", id);
  if (!node) throw rpcError("NotFound", `node ${id} not found`);
  if (node.managerStatus) {
    throw rpcError(
      "FailedPrecondition",
      `node ${id} is a cluster manager and is a member of the raft cluster. It must be demoted to worker before removal`,
    );
  }
  if (!force && (node.status?.state === NodeStatus_State.READY || isReconnecting(node))) {
    throw rpcError("FailedPrecondition", `node ${id} is not down and can't be removed`);
  }
  const cluster = tx.get("cluster", clusterId);
  if (cluster) {
    const pem = new TextDecoder().decode(node.certificate?.certificate);
    // The host can outlast its certificate, with its tasks and its gossip keys.
    const until = Math.max(pem ? validityOf(pem).notAfter : 0, now + 90 * 86_400_000);
    const entry = create(BlacklistedCertificateSchema, {
      expiry: timestampFromMs(until),
      hostname: node.description?.hostname ?? "",
      addr: node.status?.addr ?? "",
      removalKey: node.removalKey,
    });
    const kept = Object.entries(cluster.blacklistedCertificates).filter(
      ([, { expiry }]) => Number(expiry?.seconds ?? 0n) * 1000 > now,
    );
    tx.update("cluster", {
      ...cluster,
      blacklistedCertificates: { ...Object.fromEntries(kept), [id]: entry },
      keyRotationsDue: rotationsDue(cluster, tx.all("network")),
    });
  }
  orphanTasksOf(tx, id, now);
  tx.remove("node", id);
  dropPinsOfNode(tx, node);
}

/**
 * Reuses the service's task spec if the new one equals it. A deploy sends every service of its stack again, and the
 * digest of a version is cached by that object.
 */
function withStoredTaskSpec(spec: ServiceSpec, service: Service): ServiceSpec {
  const stored = service.spec?.task;
  return stored && spec.task && equals(TaskSpecSchema, stored, spec.task) ? { ...spec, task: stored } : spec;
}

function updatedService(service: Service, spec: ServiceSpec, tx: Reader, options: ControlOptions): Service {
  const resolved = withStoredTaskSpec(resolveNetworks(spec, tx), service);
  checkService(resolved, tx, service.id);
  if (service.spec?.mode.case !== spec.mode.case) throw rpcError("Unimplemented", "service mode change is not allowed");
  // Tasks identify their spec by this version. Use the committed one, because the next spec may be written on top of an
  // earlier write in this same commit.
  const stored = versionOf(options.store.view.get("service", service.id) ?? service);
  const index = stored === service.specVersion?.index ? stored + 1n : stored;
  const next: Service = {
    ...service,
    spec: resolved,
    specVersion: create(VersionSchema, { index }),
    ...rollbackTargetAfter(service, resolved, slotVolumes(service, tx), tx),
    ...rolloutAfterDeploy(service, resolved, index, tx),
  };
  return isJob(next) ? updatedJob(service, next, tx, options.clock.now()) : next;
}

function rolled(service: Service, tx: Reader, options: ControlOptions): Service {
  if (isJob(service) && !keepsRun(service.spec, service.previousSpec)) {
    throw rpcError("FailedPrecondition", "service jobs cannot be rolled back");
  }
  if (!service.previousSpec)
    throw rpcError("FailedPrecondition", `service ${service.id} does not have a previous spec`);
  const obstacle = rollbackRefusal(service, tx);
  if (obstacle) throw rpcError("FailedPrecondition", `service ${service.id} cannot be rolled back: ${obstacle}`);
  if (isJob(service)) return updatedService(service, service.previousSpec, tx, options);
  // A second rollback undoes the first, unless that was automatic or left the target unchanged.
  const wall = options.clock.now();
  const next = {
    ...rolledBack(service, "manually requested rollback", wall),
    ...rollbackTargetAfter(service, service.previousSpec, slotVolumes(service, tx), tx),
    skipped: undefined,
  };
  // In that last case it resumes the first. If no slot is left to replace, that would only call a failure completed.
  const resumes = isUpdatePaused(service) && next.specVersion?.index === service.specVersion?.index;
  return resumes && readSlots(storedInputs(next, tx, wall)).every(({ update }) => update === "none") ? service : next;
}

async function createNetwork({ store, clusterId, allocated }: ControlOptions, given: NetworkSpec) {
  const id = swarmId();
  const work = store.updateForUser((tx) => {
    const spec = withDefaultEncryption(given, defaultEncryptionOf(tx.get("cluster", clusterId)));
    checkNetwork(spec, tx, allocated());
    tx.create("network", create(NetworkSchema, { id, spec }));
  });
  await creating("network", given.annotations?.name ?? "", work);
  const network = store.view.get("network", id);
  if (!network) throw notFound(`network ${id} not found`);
  return network;
}

function removeNetwork(tx: Transaction, id: string): void {
  const network = tx.get("network", id);
  if (!network) throw rpcError("NotFound", `network ${id} not found`);
  const name = network.spec?.annotations?.name;
  if (network.spec?.annotations?.labels[PREDEFINED_LABEL]) {
    throw rpcError("FailedPrecondition", `${name} is a pre-defined network and cannot be removed`);
  }
  if (isIngress(network)) {
    const user = tx.all("service").find((service) => service.endpoint?.virtualIps.some((vip) => vip.networkId === id));
    if (user) {
      throw rpcError(
        "FailedPrecondition",
        `ingress network (${name}) cannot be removed because service ${user.id} depends on it`,
      );
    }
  }
  const [service] = usersOfNetwork(network, tx);
  if (service) throw rpcError("FailedPrecondition", `network ${id} is in use by service ${service.id}`);
  // Ignore tasks of removed services, even if the orchestrator has not marked them yet: `stack rm` removes the networks
  // immediately after the services.
  const task = tx.all("task").find(
    (candidate) =>
      !isOver(candidate) &&
      candidate.desiredState <= TaskState.COMPLETE &&
      (candidate.serviceId === "" || tx.get("service", candidate.serviceId) !== undefined) &&
      // An attachment that is waiting for its address has the network only in its spec.
      (candidate.networks.some((attachment) => attachment.network?.id === id) ||
        (candidate.serviceId === "" && candidate.spec?.networks.some(({ target }) => target === id))),
  );
  if (task) throw rpcError("FailedPrecondition", `network ${id} is in use by task ${task.id}`);
  tx.remove("network", id);
}

/** Bootstraps a cluster: creates the first node's certificates and the store's initial objects. */

import { createHash, randomBytes } from "node:crypto";
import { create } from "@bufbuild/protobuf";
import { DurationSchema } from "@bufbuild/protobuf/wkt";
import {
  type Cluster,
  ClusterSchema,
  type Network,
  NetworkSchema,
  NodeSchema,
} from "#proto/docker/swarmkit/objects_pb.js";
import {
  type ClusterSpec,
  NetworkSpecSchema,
  NodeSpec_Availability,
  NodeSpec_Membership,
} from "#proto/docker/swarmkit/specs_pb.js";
import {
  AnnotationsSchema,
  CAConfigSchema,
  DispatcherConfigSchema,
  EncryptionConfigSchema,
  type EncryptionKey,
  IssuanceStatus_State,
  NodeRole,
  NodeStatus_State,
  OrchestrationConfigSchema,
  RaftConfigSchema,
  RaftMemberStatus_Reachability,
  TaskDefaultsSchema,
} from "#proto/docker/swarmkit/types_pb.js";
import { type Clock, systemClock } from "../../../base/time/clock.ts";
import { unavailable } from "../../../base/errors.ts";
import { swarmId } from "../../../base/id.ts";
import { createCsr, createRootCa, MANAGER_OU, signCsr } from "../../ca/certificates.ts";
import { type NodeCredentials, writeCredentials } from "../../ca/files.ts";
import { KEY_BYTES } from "../../ca/encryption-at-rest.ts";
import { createToken } from "../../ca/token.ts";
import type { ObjectStore } from "../../store/store.ts";
import { unlockKeysFor } from "./keys/autolock.ts";
import { firstKeys } from "./keys/network-keys.ts";
import { defaultEncryptionOf, withDefaultEncryption } from "../deciding/overlay/default-encryption.ts";
import { PREDEFINED_LABEL } from "../common/defaults.ts";
import { SCHEMA_VERSION } from "../../specs/schema-version.ts";

/** The keys of a new swarm that belong in its store. Until they are there, they exist only in memory. */
export interface BootstrapKeys {
  readonly rootKeyPem: string;
  readonly unlockKeys: EncryptionKey[];
}

/** The settings of a new cluster. */
export interface BootstrapOptions {
  readonly clusterSpec: ClusterSpec;
  /** The result of `bootstrapCluster`; undefined with `forceNewCluster`. */
  readonly keys?: BootstrapKeys | undefined;
  /** CIDRs of the default address pool; empty = 10.0.0.0/8. */
  readonly defaultAddressPool: string[];
  /** Prefix length of the subnets cut from the pool; 0 = 24. */
  readonly subnetSize: number;
  /** UDP port of VXLAN; 0 = 4789. */
  readonly dataPathPort: number;
  readonly wireguardByDefault?: boolean;
  readonly forceNewCluster: boolean;
  /** Availability of the first node. */
  readonly availability?: NodeSpec_Availability;
}

const DAY_S = 86_400n;

/** Creates a new swarm's root CA and this node's certificate in `<stateDir>/certificates`. */
export async function bootstrapCluster(
  stateDir: string,
  clock: Clock = systemClock,
  spec?: ClusterSpec,
): Promise<BootstrapKeys> {
  const nodeId = swarmId();
  const clusterId = swarmId();
  const root = await createRootCa(clock.now());
  const { csrPem, keyPem } = await createCsr();
  const certPem = await signCsr({ root, csrPem, cn: nodeId, ou: MANAGER_OU, o: clusterId, now: clock.now() });
  const dataKeys = [{ generation: 0, key: randomBytes(KEY_BYTES) }];
  const unlockKeys = spec ? unlockKeysFor(spec, [], false) : [];
  writeCredentials(stateDir, { rootPem: root.certPem, keyPem, certPem, dataKeys, unlockKey: unlockKeys[0]?.key });
  return { rootKeyPem: root.keyPem, unlockKeys };
}

/**
 * Fills in SwarmKit's defaults, except that the heartbeat period is one second instead of five, so that a lost node's
 * tasks are rescheduled within five seconds.
 */
export function withClusterDefaults(spec: ClusterSpec): ClusterSpec {
  const raft = spec.raft ?? create(RaftConfigSchema);
  const annotations = spec.annotations ?? create(AnnotationsSchema);
  const caConfig = spec.caConfig ?? create(CAConfigSchema);
  return {
    ...spec,
    annotations: { ...annotations, name: annotations.name || "default" },
    orchestration: spec.orchestration ?? create(OrchestrationConfigSchema, { taskHistoryRetentionLimit: 5n }),
    raft: {
      ...raft,
      snapshotInterval: raft.snapshotInterval || 10_000n,
      logEntriesForSlowFollowers: raft.logEntriesForSlowFollowers || 500n,
      heartbeatTick: raft.heartbeatTick || 1,
      electionTick: raft.electionTick || 10,
    },
    dispatcher: spec.dispatcher?.heartbeatPeriod
      ? spec.dispatcher
      : create(DispatcherConfigSchema, { heartbeatPeriod: { seconds: 1n } }),
    caConfig: {
      ...caConfig,
      nodeCertExpiry: caConfig.nodeCertExpiry ?? create(DurationSchema, { seconds: 90n * DAY_S }),
    },
    taskDefaults: spec.taskDefaults ?? create(TaskDefaultsSchema),
    encryptionConfig: spec.encryptionConfig ?? create(EncryptionConfigSchema),
  };
}

function predefined(name: string, driver: string): Network {
  return create(NetworkSchema, {
    id: swarmId(),
    spec: { annotations: { name, labels: { [PREDEFINED_LABEL]: "true" } }, driverConfig: { name: driver } },
  });
}

function ingress(cluster: Cluster): Network {
  const spec = create(NetworkSpecSchema, {
    annotations: { name: "ingress" },
    driverConfig: { name: "overlay" },
    ingress: true,
    ipam: { driver: { name: "default" } },
  });
  return create(NetworkSchema, { id: swarmId(), spec: withDefaultEncryption(spec, defaultEncryptionOf(cluster)) });
}

/** Writes the initial objects: the cluster with its tokens and keys, this node, ingress and the predefined networks. */
export async function createFirstObjects(
  store: ObjectStore,
  node: NodeCredentials,
  options: BootstrapOptions,
  advertiseAddr: string,
): Promise<void> {
  const { keys } = options;
  if (!keys) throw unavailable("the swarm's root CA key is missing: bootstrapCluster was not called");
  const bytes = (text: string) => new TextEncoder().encode(text);
  const { cn: nodeId, o: clusterId } = node.identity;
  const ring = firstKeys();
  const cluster = create(ClusterSchema, {
    id: clusterId,
    schemaVersion: SCHEMA_VERSION,
    spec: withClusterDefaults(options.clusterSpec),
    rootCa: {
      caKey: bytes(keys.rootKeyPem),
      caCert: bytes(node.rootPem),
      caCertHash: `sha256:${createHash("sha256").update(node.rootPem).digest("hex")}`,
      joinTokens: { worker: createToken(node.rootPem), manager: createToken(node.rootPem) },
    },
    networkBootstrapKeys: ring.keys,
    encryptionKeyLamportClock: ring.clock,
    unlockKeys: keys.unlockKeys,
    defaultAddressPool: options.defaultAddressPool,
    subnetSize: options.subnetSize,
    wireguardByDefault: options.wireguardByDefault ?? false,
    VXLANUDPPort: options.dataPathPort,
  });
  const self = create(NodeSchema, {
    id: nodeId,
    role: NodeRole.MANAGER,
    VXLANUDPPort: options.dataPathPort,
    spec: {
      annotations: {},
      desiredRole: NodeRole.MANAGER,
      membership: NodeSpec_Membership.ACCEPTED,
      availability: options.availability ?? NodeSpec_Availability.ACTIVE,
    },
    status: { state: NodeStatus_State.UNKNOWN },
    certificate: {
      role: NodeRole.MANAGER,
      cn: nodeId,
      certificate: bytes(node.certPem),
      status: { state: IssuanceStatus_State.ISSUED },
    },
    managerStatus: {
      raftId: 1n,
      addr: advertiseAddr,
      leader: true,
      reachability: RaftMemberStatus_Reachability.REACHABLE,
    },
  });
  await store.update((tx) => {
    if (tx.get("cluster", clusterId)) return;
    tx.create("cluster", cluster);
    tx.create("node", self);
    tx.create("network", ingress(cluster));
    tx.create("network", predefined("bridge", "bridge"));
    tx.create("network", predefined("host", "host"));
  });
}

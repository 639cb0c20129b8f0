/** Converts the cluster object: its spec, join tokens and root CA. */
import { clone, create } from "@bufbuild/protobuf";
import type { Cluster } from "#proto/docker/swarmkit/objects_pb.js";
import { type ClusterSpec, ClusterSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { type ExternalCA, ExternalCA_CAProtocol, ExternalCASchema } from "#proto/docker/swarmkit/types_pb.js";
import { invalid } from "../../../base/errors.ts";
import { bool, type Decoded, dict, int, list, optional, str, struct } from "../../../base/go-json.ts";
import { issuerOf } from "../../../swarm/ca/certificates.ts";
import {
  annotationFields,
  annotationsToJson,
  driver,
  driverToJson,
  driverToProto,
  metaToJson,
  uint32,
  uint64,
} from "./common.ts";
import { bytesToJson, durationFromJson, durationOrZero, nz, ptr } from "./render.ts";

const externalCa = struct({ Protocol: str, URL: str, Options: dict(str), CACert: str });

/** cfssl is the only protocol that SwarmKit supports. Null entries are skipped. */
function externalCas(given: readonly (Decoded<typeof externalCa> | undefined)[]): ExternalCA[] {
  return given.flatMap((ca) => {
    if (!ca) return [];
    if (ca.Protocol.toUpperCase() !== "CFSSL") throw invalid(`invalid protocol: ${JSON.stringify(ca.Protocol)}`);
    const { CACert, Options: options, URL: url } = ca;
    return create(ExternalCASchema, {
      protocol: ExternalCA_CAProtocol.CAPROTOCOL_CFSSL,
      url,
      options,
      caCert: Buffer.from(CACert),
    });
  });
}

const externalCaToJson = ({ caCert, options, url }: ExternalCA) => ({
  Protocol: "cfssl",
  URL: url,
  Options: Object.keys(options).length > 0 ? options : undefined,
  CACert: Buffer.from(caCert).toString("utf8"),
});

export const swarmSpec = struct({
  ...annotationFields,
  Orchestration: struct({ TaskHistoryRetentionLimit: optional(int) }),
  Raft: struct({
    SnapshotInterval: int,
    KeepOldSnapshots: optional(int),
    LogEntriesForSlowFollowers: int,
    ElectionTick: int,
    HeartbeatTick: int,
  }),
  Dispatcher: struct({ HeartbeatPeriod: int }),
  CAConfig: struct({
    NodeCertExpiry: int,
    ExternalCAs: list(optional(externalCa)),
    SigningCACert: str,
    SigningCAKey: str,
    ForceRotate: int,
  }),
  TaskDefaults: struct({ LogDriver: driver }),
  EncryptionConfig: struct({ AutoLockManagers: bool }),
});
export type SwarmSpecJson = Decoded<typeof swarmSpec>;

export const initRequest = struct({
  ListenAddr: str,
  AdvertiseAddr: str,
  DataPathAddr: str,
  DataPathPort: int,
  ForceNewCluster: bool,
  Spec: swarmSpec,
  AutoLockManagers: bool,
  Availability: str,
  DefaultAddrPool: list(str),
  SubnetSize: int,
  /** A Skein extension, which overrides the daemon's setting. */
  DefaultEncryption: str,
});

export const joinRequest = struct({
  ListenAddr: str,
  AdvertiseAddr: str,
  DataPathAddr: str,
  RemoteAddrs: list(str),
  JoinToken: str,
  Availability: str,
});

export const unlockRequest = struct({ UnlockKey: str });

/** Docker only accepts "default" as the name of a swarm. */
export function checkSwarmName(spec: SwarmSpecJson): void {
  if (spec.Name !== "" && spec.Name !== "default") throw invalid('swarm spec must be named "default"');
}

/** Returns SwarmKit's defaults, the base for `docker swarm init`. */
export function defaultClusterSpec(): ClusterSpec {
  return create(ClusterSpecSchema, {
    annotations: { name: "default" },
    orchestration: { taskHistoryRetentionLimit: 5n },
    raft: { snapshotInterval: 10000n, logEntriesForSlowFollowers: 500n, heartbeatTick: 1, electionTick: 10 },
    dispatcher: { heartbeatPeriod: { seconds: 1n } },
    caConfig: { nodeCertExpiry: { seconds: 7776000n } },
    taskDefaults: {},
    encryptionConfig: {},
  });
}

/**
 * Merges a request into a spec; zero and absent values keep the existing ones. `docker swarm update` sends the whole
 * spec, and `docker swarm init` only the flags that were given.
 */
export function mergeSwarmSpec(json: SwarmSpecJson, base: ClusterSpec): ClusterSpec {
  checkSwarmName(json);
  const spec = clone(ClusterSpecSchema, base);
  const { Raft: raft, CAConfig: ca } = json;
  const raftBase = spec.raft;
  const patch = create(ClusterSpecSchema, {
    annotations: {
      name: json.Name || spec.annotations?.name || "default",
      labels: Object.keys(json.Labels).length ? json.Labels : (spec.annotations?.labels ?? {}),
    },
    orchestration: {
      taskHistoryRetentionLimit:
        ptr(json.Orchestration.TaskHistoryRetentionLimit, BigInt) ??
        spec.orchestration?.taskHistoryRetentionLimit ??
        0n,
    },
    raft: {
      snapshotInterval: uint64(raft.SnapshotInterval, "Raft.SnapshotInterval") || raftBase?.snapshotInterval || 0n,
      keepOldSnapshots:
        ptr(raft.KeepOldSnapshots, (n) => uint64(n, "Raft.KeepOldSnapshots")) ?? raftBase?.keepOldSnapshots ?? 0n,
      logEntriesForSlowFollowers:
        uint64(raft.LogEntriesForSlowFollowers, "Raft.LogEntriesForSlowFollowers") ||
        raftBase?.logEntriesForSlowFollowers ||
        0n,
      heartbeatTick: uint32(raft.HeartbeatTick, "Raft.HeartbeatTick") || raftBase?.heartbeatTick || 0,
      electionTick: uint32(raft.ElectionTick, "Raft.ElectionTick") || raftBase?.electionTick || 0,
    },
    dispatcher: {
      heartbeatPeriod: json.Dispatcher.HeartbeatPeriod
        ? durationFromJson(json.Dispatcher.HeartbeatPeriod)
        : spec.dispatcher?.heartbeatPeriod,
    },
    caConfig: {
      nodeCertExpiry: ca.NodeCertExpiry ? durationFromJson(ca.NodeCertExpiry) : spec.caConfig?.nodeCertExpiry,
      signingCaCert: ca.SigningCACert ? Buffer.from(ca.SigningCACert) : spec.caConfig?.signingCaCert,
      signingCaKey: ca.SigningCAKey ? Buffer.from(ca.SigningCAKey) : spec.caConfig?.signingCaKey,
      forceRotate: uint64(ca.ForceRotate, "CAConfig.ForceRotate"),
      externalCas: [...(spec.caConfig?.externalCas ?? []), ...externalCas(ca.ExternalCAs)],
    },
    taskDefaults: { logDriver: driverToProto(json.TaskDefaults.LogDriver) ?? spec.taskDefaults?.logDriver },
    encryptionConfig: { autoLockManagers: json.EncryptionConfig.AutoLockManagers },
    acceptancePolicy: spec.acceptancePolicy,
  });
  return patch;
}

function specToJson(spec: ClusterSpec | undefined) {
  return {
    ...annotationsToJson(spec?.annotations),
    Orchestration: { TaskHistoryRetentionLimit: Number(spec?.orchestration?.taskHistoryRetentionLimit ?? 0n) },
    Raft: {
      SnapshotInterval: nz(Number(spec?.raft?.snapshotInterval ?? 0n)),
      KeepOldSnapshots: Number(spec?.raft?.keepOldSnapshots ?? 0n),
      LogEntriesForSlowFollowers: nz(Number(spec?.raft?.logEntriesForSlowFollowers ?? 0n)),
      ElectionTick: spec?.raft?.electionTick ?? 0,
      HeartbeatTick: spec?.raft?.heartbeatTick ?? 0,
    },
    Dispatcher: { HeartbeatPeriod: nz(durationOrZero(spec?.dispatcher?.heartbeatPeriod)) },
    // The signing certificate and key are both omitted, so that a read followed by an update cannot send one without
    // the other.
    CAConfig: {
      NodeCertExpiry: nz(durationOrZero(spec?.caConfig?.nodeCertExpiry)),
      ExternalCAs: spec?.caConfig?.externalCas.length ? spec.caConfig.externalCas.map(externalCaToJson) : undefined,
      ForceRotate: nz(Number(spec?.caConfig?.forceRotate ?? 0n)),
    },
    TaskDefaults: { LogDriver: ptr(spec?.taskDefaults?.logDriver, driverToJson) },
    EncryptionConfig: { AutoLockManagers: spec?.encryptionConfig?.autoLockManagers ?? false },
  };
}

/** Subject and public key (raw DER, base64) of the CA that signs node certificates. */
function issuerToJson(pem: Uint8Array): {
  CertIssuerSubject?: string | undefined;
  CertIssuerPublicKey?: string | undefined;
} {
  if (pem.length === 0) return {};
  try {
    const { subject, publicKey } = issuerOf(Buffer.from(pem).toString("utf8"));
    return { CertIssuerSubject: bytesToJson(subject), CertIssuerPublicKey: bytesToJson(publicKey) };
  } catch {
    return {};
  }
}

/** SwarmKit's default address pool, used if `swarm init` names none. */
const DEFAULT_POOL = "10.0.0.0/8";

/** Returns the cluster section of `docker info` on a manager. */
export function clusterInfoToJson(cluster: Cluster) {
  const root = cluster.rootCa;
  return {
    ...metaToJson(cluster.id, cluster.meta),
    Spec: specToJson(cluster.spec),
    TLSInfo: {
      TrustRoot: root?.caCert.length ? Buffer.from(root.caCert).toString("utf8") : undefined,
      ...(root ? issuerToJson(root.rootRotation?.caCert ?? root.caCert) : {}),
    },
    RootRotationInProgress: root?.rootRotation !== undefined,
    DefaultAddrPool: cluster.defaultAddressPool.length ? cluster.defaultAddressPool : [DEFAULT_POOL],
    SubnetSize: cluster.subnetSize || 24,
    DataPathPort: cluster.VXLANUDPPort,
  };
}

/** `GET /swarm`. */
export function swarmToJson(cluster: Cluster) {
  const tokens = cluster.rootCa?.joinTokens;
  return {
    ...clusterInfoToJson(cluster),
    JoinTokens: { Worker: tokens?.worker ?? "", Manager: tokens?.manager ?? "" },
  };
}

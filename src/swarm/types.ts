/**
 * The public interface of the swarm module. Objects are SwarmKit's messages (`#proto/docker/swarmkit/*`). `Executor` is
 * what the agent needs from its host; `SwarmNode` is what the engine and the API use.
 */
import type { Socket } from "node:net";
import type { Duplex } from "node:stream";
import type { DeletedVolume, PinnedResources, WireguardHosts } from "#proto/docker/swarmkit/dispatcher_pb.js";
import type { LogMessage, LogSubscriptionOptions } from "#proto/docker/swarmkit/logbroker_pb.js";
import type {
  BlockedPath,
  Cluster,
  Config,
  HeldNetwork,
  Network,
  Node,
  PinRecord,
  Reattachment,
  Secret,
  Service,
  Task,
  VolumeMove,
  VolumePin,
} from "#proto/docker/swarmkit/objects_pb.js";
import type {
  ClusterSpec,
  ConfigSpec,
  NetworkSpec,
  NodeSpec,
  NodeSpec_Availability,
  SecretSpec,
  ServiceSpec,
} from "#proto/docker/swarmkit/specs_pb.js";
import type {
  DatabaseStatus,
  EncryptionKey,
  MountStatus,
  NodeDescription,
  PortConfig,
} from "#proto/docker/swarmkit/types_pb.js";
import type { PortProbeReply, PortProbeRequest } from "../base/net/port-probe.ts";
import type { NodeRemoval } from "../base/net/removed-node.ts";
import type { StackChange } from "../base/net/stack-names.ts";
import type { TcpProbeResult } from "../base/net/tcp-probe.ts";
import type { ContentUses } from "../base/stacks/uses.ts";
import type { InternalSecret } from "./store/internal-secrets.ts";
import type { StoredMovePlan } from "./volumes/move-status.ts";
import type { DrainVolumes } from "./volumes/move-views.ts";

/** Secrets and configs that were assigned to this node. */
export interface Dependencies {
  secret(id: string): Secret | undefined;
  config(id: string): Config | undefined;
}

/** Resolves when the managers have stored the reports. */
export type SendDeletedVolumes = (volumes: readonly Omit<DeletedVolume, "$typeName">[]) => Promise<void>;

/** The host operations that the agent needs. Implemented by the engine. */
export interface Executor {
  describe(): Promise<NodeDescription>;
  /** Registers a listener for changes of the description that should not wait for the next poll. */
  onDescriptionChange?(listener: () => void): () => void;
  /** Applies a changed node object: its load balancer addresses, labels and ingress network. */
  configure(node: Node): Promise<void>;
  /** Receives the gossip and IPsec keys whenever they change. */
  setNetworkKeys(keys: EncryptionKey[]): Promise<void>;
  /** Receives the hosts' WireGuard keys whenever they change, or undefined if the managers send none. */
  setWireguardHosts?(hosts: WireguardHosts | undefined): Promise<void>;
  /** Receives and stores the removed nodes whenever they change. If this node is among them, it serves no other's ports. */
  setRemovedNodes?(removals: readonly NodeRemoval[]): void;
  removedNodes?(): readonly NodeRemoval[];
  /** Receives the services of the tasks' stacks, before those tasks. `isComplete` replaces all earlier ones. */
  updateStacks?(changes: readonly StackChange[], isComplete: boolean): void;
  /** Why this host cannot use WireGuard, if it cannot. */
  wireguardObstacle?(): string | undefined;
  /** Runs this host's part of one round of a port probe. */
  probePorts?(request: PortProbeRequest): Promise<PortProbeReply>;
  /** By public key: where the WireGuard packets of the nodes behind NAT come from. */
  natEndpoints?(): ReadonlyMap<string, { readonly address: string; readonly port: number }>;
  /** Probes the gossip port of the node with this address, through WireGuard if it is behind NAT. */
  probeGossipPort?(host: string): Promise<TcpProbeResult>;
  /** Receives the resources that pruning must spare whenever they change. */
  setPinnedResources?(pinned: PinnedResources): void;
  /** Receives the way to report deleted volumes when a session opens, and undefined when it closes. */
  reportDeletedVolumesTo?(send: SendDeletedVolumes | undefined): void;
  /** Receives the managers' addresses, without ports, whenever they change. */
  setManagers(hosts: string[]): void;
  /** Whether gossip suspects a host; undefined if gossip does not know it. */
  isSilent?(host: string): boolean | undefined;
  /** The addresses of gossip's other members, live or failed, except those behind NAT. The one whose state changed last comes first. */
  gossipHosts?(): string[];
  /** The data paths that this host finds blocked. Sent with each heartbeat. */
  blockedPaths?(): BlockedPath[];
  /** Throws `TaskRejected` when this host cannot run such a task. */
  controller(task: Task, dependencies: Dependencies): Promise<TaskController>;
  readonly removedTaskLogs?: RemovedTaskLogs;
  /** Removes the resources of all tasks except these. A task may have been lost along with the node's state. */
  keepOnly?(taskIds: ReadonlySet<string>): Promise<void>;
  /** Whether a local container uses this attachment task's address. Unused attachments are released. */
  isAttached?(taskId: string): boolean;
  /** The overlay networks on this host, with the addresses of its load balancers and standalone containers. */
  heldNetworks?(): HeldNetwork[];
  /** Gives a standalone container a new address from the managers, if it still has this one. */
  reattach?(request: Reattachment): Promise<void>;
  /**
   * Called when the host is no longer in a swarm. Resolves when all swarm resources are removed; `swarm leave` waits
   * for it.
   */
  left?(): Promise<void>;
  /** Serves a manager's reverse tunnel with the part of the Engine API that managers may use. */
  answer?(connection: Duplex): void;
  /** On a manager: serves a connection that a member of the swarm opened with `dialImages`. */
  acceptImages?(socket: Socket, nodeId: string): void;
  /** Like `acceptImages`, for a connection that was opened with `dialVolumes`. */
  acceptVolumes?(socket: Socket, nodeId: string): void;
}

/** Controls one task on this host. The agent serializes the calls, and each one honours its signal. */
export interface TaskController {
  /** The task changed in a way that does not need a new container. */
  update(task: Task): Promise<void>;
  /** Applies the task's network policy. Unlike the other methods it may be called during any step. */
  relabel?(task: Task): Promise<void>;
  /** Checks a task's files and their other writers before each attempt to prepare or start it. Undefined means no objection. */
  checkStart?(call: "prepare" | "start"): Promise<StartVerdict | undefined>;
  /** Sets the listener for what the node learns of the task's database servers, during any step. */
  onDatabase?(report: (status: DatabaseStatus) => void): void;
  /** Creates the networks, volumes, image and container. */
  prepare(signal: AbortSignal): Promise<void>;
  /** For TaskStatus.mounts; undefined before there is a container. It may be called during any step. */
  mounts?(): Promise<MountStatus | undefined>;
  /**
   * Resolves when running, and healthy where there is a health check. If the process exits before that, resolves with
   * "completed" on a clean exit and throws `TaskFailed` otherwise. Meanwhile it reports the result of a failing check.
   * It also waits until the task listens on `awaitedPorts`, which may change during the call.
   */
  start(
    signal: AbortSignal,
    report?: (failingCheck: string) => void,
    awaitedPorts?: () => readonly number[],
  ): Promise<"completed" | undefined> | Promise<void>;
  /** Returns those of the TCP ports on which the task does not listen. It may be called during any step. */
  closedPorts?(ports: readonly number[]): number[];
  /**
   * Resolves on a clean exit, and throws `TaskFailed` otherwise. Before that, it calls `setEnding` with true as soon as
   * the task stops working, and with false if the task continues after all.
   */
  wait(signal: AbortSignal, setEnding?: (ending: boolean) => void): Promise<void>;
  /** Removes the task from service discovery, and stops it with its grace period. */
  shutdown(signal: AbortSignal): Promise<void>;
  /**
   * Removes the container and releases its networks. With `volumes`, its anonymous volumes are removed too; they are
   * retained unless the managers have unassigned the task.
   */
  remove(signal: AbortSignal, options: { volumes: boolean }): Promise<void>;
  close(): Promise<void>;
  /** Whether the task's process exists now, whatever state was reported for the task. */
  isRunning?(): boolean;
  /** For TaskStatus.container and .port_status; undefined before there is a container. */
  status(): { containerId: string; pid: number; exitCode: number; ports: PortConfig[] } | undefined;
  logs(options: LogSubscriptionOptions, signal: AbortSignal): AsyncIterable<readonly TaskLogLine[]>;
}

/**
 * The result of `checkStart`. `hold` says why the task must wait. Otherwise the task may start, and `accept` records
 * the files that were found as the data of its slot.
 */
export type StartVerdict = { readonly hold: string } | { readonly warning: string; accept(): void };

export type TaskLogLine = Pick<LogMessage, "timestamp" | "stream" | "data"> & Partial<Pick<LogMessage, "attrs">>;

export interface RemovedTaskLines {
  readonly serviceId: string;
  readonly taskId: string;
  readonly slot: bigint;
  readonly lines: readonly TaskLogLine[];
}

/** The logs that a node retains of the tasks whose containers are gone. */
export interface RemovedTaskLogs {
  /** The IDs of the services that have such logs. */
  services(): string[];
  removeServices(serviceIds: readonly string[]): void;
  /** Returns the logs that exist at the call, as a few streams that are each in time order. */
  read(
    serviceId: string,
    options: LogSubscriptionOptions,
    signal: AbortSignal,
  ): Promise<AsyncIterable<RemovedTaskLines>[]>;
}

/** The task failed. `exitCode` is set if its process exited. */
export class TaskFailed extends Error {
  readonly exitCode: number | undefined;
  constructor(message: string, exitCode?: number) {
    super(message);
    this.name = "TaskFailed";
    this.exitCode = exitCode;
  }
}

/** The task cannot run on this host. */
export class TaskRejected extends Error {
  override readonly name = "TaskRejected";
}

/** A transient error. The agent retries after a second. */
export class TaskRetry extends Error {
  override readonly name = "TaskRetry";
}

export type LocalNodeState = "inactive" | "pending" | "active" | "error" | "locked";

export interface InitRequest {
  /** The address to listen on. The engine has already resolved an interface name to its IP address. */
  readonly listenAddr: string;
  readonly advertiseAddr: string;
  readonly dataPathAddr: string;
  /** True if the user gave no address to advertise, so that the node may follow a change of the host's address. */
  readonly autoAddress?: boolean;
  readonly dataPathPort: number;
  readonly forceNewCluster: boolean;
  readonly autoLock: boolean;
  readonly availability: NodeSpec_Availability;
  readonly defaultAddressPool: string[];
  readonly subnetSize: number;
  /** Ignored with `forceNewCluster`, which keeps the swarm's default. */
  readonly wireguardByDefault?: boolean;
  readonly spec: ClusterSpec;
}

export interface JoinRequest {
  readonly listenAddr: string;
  readonly advertiseAddr: string;
  readonly dataPathAddr: string;
  readonly remoteAddrs: string[];
  readonly joinToken: string;
  readonly availability: NodeSpec_Availability;
}

/**
 * Describes a node to whose advertised address a manager cannot connect. `seen` is the address that the node's
 * connections come from, and `reachesSeen` says whether the manager can connect to that address.
 */
export interface UnreachableAddress {
  readonly seen: string;
  readonly reachesSeen: boolean;
}

export interface LocalNode {
  readonly state: LocalNodeState;
  readonly nodeId: string;
  readonly clusterId: string;
  /** Advertised host, no port. */
  readonly nodeAddr: string;
  /** Set on a node behind NAT: its address on its own network. `nodeAddr` then only identifies the node. */
  readonly lanAddr?: string;
  /** The listen address; absent means all addresses. */
  readonly listenAddr?: string;
  readonly dataPathAddr: string;
  readonly dataPathPort: number;
  readonly isManager: boolean;
  /**
   * True while a manager is starting for the first time after a daemon start. Callers should wait briefly instead of
   * failing.
   */
  readonly preparing?: boolean;
  readonly error: string;
  /** For `docker info`: what needs attention although the node works, such as an address that the host has lost. */
  readonly warning?: string;
  readonly unreachable?: UnreachableAddress;
  /** No manager has reached this node since it joined, so it gets no task on an overlay network. */
  readonly isUnreached?: boolean;
  /** `nodeAddr` was chosen at the join because NAT maps it to this host. */
  readonly isNatDetected?: boolean;
  /** On a worker with a session: the "host:port" at which it has reached its manager. */
  readonly sessionAddr?: string;
  /** True if the node is in a swarm, but may be in a state that another `join` repairs. */
  readonly mayRejoin?: boolean;
  readonly remoteManagers: { nodeId: string; addr: string }[];
  /** The validity period of this node's certificate, in milliseconds since the epoch. */
  readonly certificate?: { readonly notBefore: number; readonly notAfter: number };
}

/** This host's swarm membership. */
export interface SwarmNode extends AsyncDisposable {
  local(): LocalNode;
  onChange(listener: (local: LocalNode) => void): () => void;
  /** Resumes the membership stored on disk, if any. */
  restore(): Promise<void>;
  init(request: InitRequest): Promise<string>;
  /**
   * Like `init`, resolves when the node is registered and its host has the swarm's built-in networks. After 20 s
   * without a registration it throws Docker's timeout error and keeps trying. A member that cannot work, or that
   * gets a new address, rejoins with its ID and data (`node/rejoin.ts`).
   */
  join(request: JoinRequest): Promise<void>;
  /** Updates `LocalNode.unreachable`. */
  testAddress?(): Promise<void>;
  /** Whether this node is a manager whose etcd has a planned restart ahead or under way. */
  isStoreRestarting?(): boolean;
  leave(force: boolean): Promise<void>;
  /**
   * For host shutdown: accepts no more tasks, withdraws and gracefully stops the local ones, and notifies the managers
   * so that they are rescheduled. The node remains a member.
   */
  powerOff(): Promise<void>;
  unlock(key: string): Promise<void>;
  /** Throws Docker's error ("This node is not a swarm manager. …") if there is no local manager. */
  control(): ControlApi;
  /** Requests an address on an attachable network. Resolves when the attachment task is assigned here. */
  attachNetwork(request: {
    target: string;
    addresses: string[];
    containerId: string;
    signal?: AbortSignal;
  }): Promise<{ attachmentId: string; task: Task }>;
  detachNetwork(attachmentId: string): Promise<void>;
  /** Opens a connection for image transfers to a manager's port. Throws `notImplemented` if that manager has none. */
  dialImages(managerId: string): Promise<Socket>;
  /** Like `dialImages`, for volume transfers. */
  dialVolumes(managerId: string): Promise<Socket>;
}

export type RemoveResult = Promise<void>;

export interface NamedObjects {
  service: Service;
  network: Network;
  secret: Secret;
  config: Config;
}

/** The task moves that a rebalance would make. */
export interface RebalancePlan {
  /** `to` is the target node's ID. `interrupts` is true if the service has no running task during the move. */
  readonly moves: { readonly task: Task; readonly to: string; readonly interrupts: boolean }[];
  /** The services whose tasks are never moved. */
  readonly kept: { readonly serviceId: string; readonly reason: string }[];
}

export interface SlotRef {
  readonly serviceId: string;
  readonly slot: bigint;
}

/** A manager's control API. Reads come from the replicated store, and followers forward writes to the leader. */
export interface ControlApi {
  /**
   * A read barrier: resolves when local reads include every change that any manager had confirmed before the call.
   * Needs a quorum. Once `client` is aborted, nothing is retried. The current attempt continues, because a client that
   * has only half-closed its connection still expects a response.
   */
  catchUp(signal: AbortSignal, client?: AbortSignal): Promise<void>;
  /**
   * Like `catchUp`, but first waits for a leader, and for the task statuses that it has yet to store. Only then do the
   * nodes' states say which are connected, and their tasks' states which have crashed.
   */
  catchUpWithLeader(signal: AbortSignal): Promise<void>;
  cluster(): Cluster;
  updateCluster(
    version: bigint,
    spec: ClusterSpec,
    rotation: { worker: boolean; manager: boolean; unlockKey: boolean },
  ): Promise<Cluster>;
  /** Decides whether new overlay networks use WireGuard. The caller probes the ports first. */
  setWireguardByDefault(isOn: boolean): Promise<void>;
  unlockKey(): Promise<string>;
  isLeader(): boolean;
  /** Warnings for `docker info`. */
  warnings(): string[];
  /** This API on a private copy of the store, for a dry run of several writes. No control loop acts on the copy. */
  draft(): ControlApi;
  /** Looks up an object by its exact name. */
  named<K extends keyof NamedObjects>(kind: K, name: string): NamedObjects[K] | undefined;

  nodes(): Node[];
  node(id: string): Node | undefined;
  updateNode(id: string, version: bigint, spec: NodeSpec): Promise<Node>;
  /** A dry run of `updateNode`: returns its effect on tasks and managers, and throws the same errors. */
  previewNode(id: string, version: bigint, spec: NodeSpec): Preview;
  removeNode(id: string, force: boolean): RemoveResult;

  services(): Service[];
  service(id: string): Service | undefined;
  createService(spec: ServiceSpec): Promise<Service>;
  updateService(id: string, version: bigint, spec: ServiceSpec, rollback: boolean): Promise<Service>;
  /** A dry run of `updateService`: returns its effect on tasks, and throws the same errors. */
  previewService(id: string, version: bigint, spec: ServiceSpec, rollback: boolean): Preview;
  removeService(id: string): RemoveResult;
  /** Stops a service until `startService`. Its tasks end afterwards. The timeout replaces their stop grace period. */
  stopService(id: string, timeoutSeconds?: number): Promise<void>;
  /** Ends a stop. Finished slots run again, and so does a job without a schedule. */
  startService(id: string): Promise<void>;
  /** Replaces all of a service's tasks at once, and then acts like `startService`. */
  restartService(id: string, timeoutSeconds?: number): Promise<void>;
  /** Starts a run of a job. Throws while one is active. */
  runJob(id: string): Promise<Service>;
  /** Ends a job's active run. Its tasks stop afterwards. */
  stopJob(id: string): Promise<Service>;
  /** Where the slots of pinned services have their data. With a name, only those of that service. */
  pins(serviceName?: string): readonly VolumePin[];
  /** Says whom a service waits for or can write beside, after a change from `before`. It need not be stored. */
  writerWarnings(before: Service | undefined, service: Service): string[];
  /** Says why the service's replicas after the first would wait. It need not be stored. */
  scalingWait(service: Service): string | undefined;
  /** Has the effect of the label `skein.placement.stay`, without changing the spec. */
  pinService(id: string, multipleWriters?: boolean): Promise<Service>;
  /** Turns a service's pin off, whatever its labels say. `ref` is a service's ID, or the name of a removed service. */
  unpinService(ref: string): Promise<void>;
  /**
   * Releases slots that are pinned to the nodes of their volumes, so that they can start on other nodes. Throws while a
   * task runs with those volumes, or if that would empty a volume that none of them mounts. With `hold`, they wait for a
   * job to restore the volumes.
   */
  releaseSlots(slots: readonly SlotRef[], hold?: boolean): Promise<void>;
  /** Returns the pins that `releaseSlots` would end, or throws as it would. */
  previewRelease(slots: readonly SlotRef[], hold?: boolean): readonly VolumePin[];
  /** Plans a move of the slot's volumes. If `targetNodeId` is empty, the checks of the target are skipped. */
  previewVolumeMove(id: string, slot: bigint, targetNodeId: string): StoredMovePlan;
  /** The data that no move takes off a node, because no pin covers it. */
  unpinnedData(node: Node): DrainVolumes["left"];
  /** The tasks, not yet assigned, for which an update, a move or a waiting job may be preparing this node. */
  incomingTasks(nodeId: string): Task[];
  /** Starts a move, of which the caller sets the id, slot, target and options. `cluster()` has its progress. */
  createVolumeMove(move: VolumeMove): Promise<void>;
  cancelVolumeMove(id: string): Promise<void>;
  /** Pins a slot to a node that already has its data. */
  repinSlot(request: RepinRequest): Promise<void>;
  /** Starts to make the target's old copy current in place of the source's volumes. `cluster()` has its progress. */
  restoreOldCopy(move: VolumeMove): Promise<void>;

  tasks(): Task[];
  task(id: string): Task | undefined;
  /** Those of the tasks that a failover has given up, unless their node returns. */
  failedOver(tasks: readonly Task[]): Task[];
  removeTask(id: string): RemoveResult;
  /** Starts the moves that `previewRebalance` returns. */
  rebalance(): Promise<void>;
  previewRebalance(): RebalancePlan;

  networks(): Network[];
  network(id: string): Network | undefined;
  createNetwork(spec: NetworkSpec): Promise<Network>;
  removeNetwork(id: string): RemoveResult;

  secrets(): Secret[];
  secret(id: string): Secret | undefined;
  createSecret(spec: SecretSpec): Promise<Secret>;
  updateSecret(id: string, version: bigint, spec: SecretSpec): Promise<Secret>;
  removeSecret(id: string): RemoveResult;
  /** The managers' own secrets whose names start with `prefix`. No other method returns or reports them. */
  internalSecrets(prefix: string): InternalSecret[];
  /**
   * Creates or replaces an internal secret, or removes it if there is no `data`. With `version`, fails unless the secret
   * has that version; 0 means that it must not exist.
   */
  putInternalSecret(name: string, data: Uint8Array | undefined, version?: bigint): Promise<void>;
  /** What needs each secret and config, by its ID. An unused one has no entry. */
  contentUses(): ReadonlyMap<string, ContentUses>;

  configs(): Config[];
  config(id: string): Config | undefined;
  createConfig(spec: ConfigSpec): Promise<Config>;
  updateConfig(id: string, version: bigint, spec: ConfigSpec): Promise<Config>;
  removeConfig(id: string): RemoveResult;

  /** Logs of services and tasks from every node, until done or aborted. */
  logs(
    selector: { serviceIds: string[]; nodeIds: string[]; taskIds: string[] },
    options: LogSubscriptionOptions,
    signal: AbortSignal,
  ): AsyncIterable<LogMessage[]>;
  /** Opens a reverse tunnel to a node's restricted Engine API. Throws unavailable if the node is unreachable. */
  connect(nodeId: string, signal: AbortSignal): Promise<Duplex>;
  /** Changes of the store, for `docker events`. */
  onChange(
    listener: (change: {
      action: "create" | "update" | "remove";
      kind: string;
      object: StoreObject;
      old?: StoreObject;
    }) => void,
  ): () => void;
}

/** The predicted effect of a change, computed by the managers' planners. Nodes are identified by id. */
export interface Preview {
  /** Why the update would wait, with an old task still running: no node can take the new one. */
  readonly blockedBy?: string;
  /** The number of unaffected tasks. */
  readonly stay: number;
  readonly steps: readonly PreviewStep[];
  /** The pinned slots, as "db.1", whose update waits until they are moved or released. */
  readonly waiting?: readonly { readonly task: string; readonly reason: string }[];
  /** The image changes, and each task of this stop-first update runs until its replacement's node has it. */
  readonly fetchesFirst?: boolean;
  /** The change ends the service's pin. */
  readonly unpins?: boolean;
  /** How many tasks an update replaces at a time; 0 means all. */
  readonly parallelism: number;
  /** The new task runs before the old one stops. */
  readonly startFirst: boolean;
  /** Set if the number of managers changes: how many there are, and how many may fail. */
  readonly managers?: { readonly before: ManagerCount; readonly after: ManagerCount };
}

export interface ManagerCount {
  readonly total: number;
  readonly mayFail: number;
}

export interface PreviewStep {
  readonly serviceId: string;
  /** The task's slot, or 0 in global mode. */
  readonly slot: number;
  /** The ID of the node that the task leaves. It is empty for a new task. */
  readonly from: string;
  /** The ID of the node that the task goes to. It is empty for a task that stops or cannot be scheduled. */
  readonly to: string;
  readonly what: "starts" | "stops" | "is replaced" | "moves";
  /** Why the task cannot be scheduled. */
  readonly why: string;
  /** Set if it moves away from a local volume. */
  readonly warning?: string;
  /** The old task stops although the new one cannot be scheduled. */
  readonly staysDown?: boolean;
}

export type StoreObject = Cluster | Node | Service | Task | Network | Secret | Config | PinRecord;

export interface RepinRequest {
  readonly serviceId: string;
  readonly slot: bigint;
  readonly nodeId: string;
  /** Accepts volumes that are not known to have the slot's data. */
  readonly force: boolean;
}

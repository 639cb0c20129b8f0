/**
 * The door of the swarm room. Objects are SwarmKit's own messages (`#proto/docker/swarmkit/*`).
 * `Executor` is what the agent asks of its host; `SwarmNode` is what the engine and the API ask of the swarm.
 */
import type { Duplex } from "node:stream";
import type { WireguardHosts } from "#proto/docker/swarmkit/dispatcher_pb.js";
import type { LogMessage, LogSubscriptionOptions } from "#proto/docker/swarmkit/logbroker_pb.js";
import type { Cluster, Config, Network, Node, Secret, Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import type {
  ClusterSpec,
  ConfigSpec,
  NetworkSpec,
  NodeSpec,
  NodeSpec_Availability,
  SecretSpec,
  ServiceSpec,
} from "#proto/docker/swarmkit/specs_pb.js";
import type { EncryptionKey, NodeDescription, PortConfig } from "#proto/docker/swarmkit/types_pb.js";

/** Secrets and configs that were assigned to this node. */
export interface Dependencies {
  secret(id: string): Secret | undefined;
  config(id: string): Config | undefined;
}

/** What the agent asks of its host. Implemented by the engine. */
export interface Executor {
  describe(): Promise<NodeDescription>;
  /** For changes of the description that should not wait for the next poll. */
  onDescriptionChange?(listener: () => void): () => void;
  /** The node object changed: load balancer addresses, labels, ingress network. */
  configure(node: Node): Promise<void>;
  /** Gossip and IPsec keys, each time the set changes. */
  setNetworkKeys(keys: EncryptionKey[]): Promise<void>;
  /** Hosts and their keys for WireGuard, each time they change; undefined where the managers tell none. */
  setWireguardHosts?(hosts: WireguardHosts | undefined): Promise<void>;
  /** Hosts of the managers (no port), each time the set changes. */
  setManagers(hosts: string[]): void;
  /** Whether gossip has lost a host; undefined where it knows nothing of it. */
  isSilent?(host: string): boolean | undefined;
  /** Throws `TaskRejected` when this host cannot run such a task. */
  controller(task: Task, dependencies: Dependencies): Promise<TaskController>;
  /** What earlier tasks left on this host goes, but for these: a task may have been forgotten with the node's state. */
  keepOnly?(taskIds: ReadonlySet<string>): Promise<void>;
  /** Whether a container here has the address of this attachment task; those of others are given back. */
  isAttached?(taskId: string): boolean;
  /** This host is in no swarm any more; resolves when nothing of one is left on it. `swarm leave` waits for it. */
  left?(): Promise<void>;
  /** A manager's connection to this host's Engine API, for what may be asked from there. */
  answer?(connection: Duplex): void;
}

/** One task on this host. Calls are serialised by the agent; every wait obeys the signal. */
export interface TaskController {
  /** The task changed in a way that does not need a new container. */
  update(task: Task): Promise<void>;
  /** Networks, volumes, image, container. */
  prepare(signal: AbortSignal): Promise<void>;
  /** Resolves when running, and healthy where there is a health check. */
  start(signal: AbortSignal): Promise<void>;
  /** Resolves on a clean exit, throws `TaskFailed` otherwise. */
  wait(signal: AbortSignal): Promise<void>;
  /** Withdraws from discovery, stops with the grace period. */
  shutdown(signal: AbortSignal): Promise<void>;
  /**
   * Removes container and network use; called once no more is wanted of it. `volumes`: those made for it alone go as well;
   * they stay where the managers did not say that the task is over.
   */
  remove(signal: AbortSignal, options: { volumes: boolean }): Promise<void>;
  close(): Promise<void>;
  /** Whether the task's process exists now, whatever state was reported for the task. */
  isRunning?(): boolean;
  /** For TaskStatus.container and .port_status; undefined before there is a container. */
  status(): { containerId: string; pid: number; exitCode: number; ports: PortConfig[] } | undefined;
  logs(options: LogSubscriptionOptions, signal: AbortSignal): AsyncIterable<readonly TaskLogLine[]>;
}

export type TaskLogLine = Pick<LogMessage, "timestamp" | "stream" | "data"> & Partial<Pick<LogMessage, "attrs">>;

/** The task failed by itself; `exitCode` where a process said so. */
export class TaskFailed extends Error {
  readonly exitCode: number | undefined;
  constructor(message: string, exitCode?: number) {
    super(message);
    this.name = "TaskFailed";
    this.exitCode = exitCode;
  }
}

/** Cannot be run here at all. */
export class TaskRejected extends Error {
  override readonly name = "TaskRejected";
}

/** A temporary trouble: the agent tries again after a second. */
export class TaskRetry extends Error {
  override readonly name = "TaskRetry";
}

export type LocalNodeState = "inactive" | "pending" | "active" | "error" | "locked";

export interface InitRequest {
  /** "ip:port" or interface name with optional port; resolved by the engine before. */
  readonly listenAddr: string;
  readonly advertiseAddr: string;
  readonly dataPathAddr: string;
  /** The user named no address to advertise, so the node may follow a change of the host's. */
  readonly autoAddress?: boolean;
  readonly dataPathPort: number;
  readonly forceNewCluster: boolean;
  readonly autoLock: boolean;
  readonly availability: NodeSpec_Availability;
  readonly defaultAddressPool: string[];
  readonly subnetSize: number;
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

export interface LocalNode {
  readonly state: LocalNodeState;
  readonly nodeId: string;
  readonly clusterId: string;
  /** Advertised host, no port. */
  readonly nodeAddr: string;
  /** Where it listens; unspecified: everywhere. */
  readonly listenAddr?: string;
  readonly dataPathAddr: string;
  readonly dataPathPort: number;
  readonly isManager: boolean;
  /** A manager after a start, which takes up its part for the first time: who waits a moment is answered. */
  readonly preparing?: boolean;
  readonly error: string;
  /** For `docker info`: addresses of the node that the host has lost. */
  readonly warning?: string;
  /** In a swarm, but possibly in a state that `join` repairs. */
  readonly mayRejoin?: boolean;
  readonly remoteManagers: { nodeId: string; addr: string }[];
  /** Life of this node's certificate, milliseconds since the epoch. */
  readonly certificate?: { readonly notBefore: number; readonly notAfter: number };
}

/** This host's part in a swarm. */
export interface SwarmNode extends AsyncDisposable {
  local(): LocalNode;
  onChange(listener: (local: LocalNode) => void): () => void;
  /** Goes on where the daemon stopped; does nothing when it was in no swarm. */
  restore(): Promise<void>;
  init(request: InitRequest): Promise<string>;
  /**
   * Resolves, as `init` does, when the node is registered and its host has the swarm's own networks. Without a registration it
   * throws Docker's time-out message after 20 s and goes on trying. A member that cannot work rejoins with its ID and data
   * (`node/rejoin.ts`).
   */
  join(request: JoinRequest): Promise<void>;
  leave(force: boolean): Promise<void>;
  /**
   * The machine goes down: takes no more tasks, withdraws and stops those that are here with their grace, and tells the
   * managers, so that they run elsewhere. The membership stays.
   */
  powerOff(): Promise<void>;
  unlock(key: string): Promise<void>;
  /** Throws unavailable with Docker's words ("This node is not a swarm manager. …") where there is none. */
  control(): ControlApi;
  /** Asks the managers for an address on an attachable network; resolves when the task is assigned here. */
  attachNetwork(request: {
    target: string;
    addresses: string[];
    containerId: string;
    signal?: AbortSignal;
  }): Promise<{ attachmentId: string; task: Task }>;
  detachNetwork(attachmentId: string): Promise<void>;
}

export type RemoveResult = Promise<void>;

export interface NamedObjects {
  service: Service;
  network: Network;
  secret: Secret;
  config: Config;
}

/** What a manager can be asked; every answer comes from the replicated store. Followers forward to the leader. */
export interface ControlApi {
  /** Resolves when what is read here has every change that any manager had confirmed at the call. Needs a quorum. */
  catchUp(signal: AbortSignal): Promise<void>;
  cluster(): Cluster;
  updateCluster(
    version: bigint,
    spec: ClusterSpec,
    rotation: { worker: boolean; manager: boolean; unlockKey: boolean },
  ): Promise<Cluster>;
  unlockKey(): Promise<string>;
  isLeader(): boolean;
  /** What users are to know before it hurts. */
  warnings(): string[];
  /** By its whole name, of which there is one only. */
  named<K extends keyof NamedObjects>(kind: K, name: string): NamedObjects[K] | undefined;

  nodes(): Node[];
  node(id: string): Node | undefined;
  updateNode(id: string, version: bigint, spec: NodeSpec): Promise<Node>;
  /** What `updateNode` would do to tasks and managers. Changes nothing; throws what that would. */
  previewNode(id: string, version: bigint, spec: NodeSpec): Preview;
  removeNode(id: string, force: boolean): RemoveResult;

  services(): Service[];
  service(id: string): Service | undefined;
  createService(spec: ServiceSpec): Promise<Service>;
  updateService(id: string, version: bigint, spec: ServiceSpec, rollback: boolean): Promise<Service>;
  /** What `updateService` would do to tasks. Changes nothing; throws what that would. */
  previewService(id: string, version: bigint, spec: ServiceSpec, rollback: boolean): Preview;
  removeService(id: string): RemoveResult;
  /** Lets a slot that stays with its volumes start on another node. Throws while a task runs with them. */
  releaseSlot(id: string, slot: bigint): Promise<void>;

  tasks(): Task[];
  task(id: string): Task | undefined;
  removeTask(id: string): RemoveResult;

  networks(): Network[];
  network(id: string): Network | undefined;
  createNetwork(spec: NetworkSpec): Promise<Network>;
  removeNetwork(id: string): RemoveResult;

  secrets(): Secret[];
  secret(id: string): Secret | undefined;
  createSecret(spec: SecretSpec): Promise<Secret>;
  updateSecret(id: string, version: bigint, spec: SecretSpec): Promise<Secret>;
  removeSecret(id: string): RemoveResult;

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
  /** A connection to the Engine API of one node, for what may be asked of it from here. Throws unavailable where nobody answers. */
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

/** What a change will do, as the managers' own planners have it. Nodes are named by their ids. */
export interface Preview {
  /** Tasks that go on as they are. */
  readonly stay: number;
  readonly steps: readonly PreviewStep[];
  /** How many tasks are replaced at a time, where an update does it; 0: all at once. */
  readonly parallelism: number;
  /** The new task runs before the old one stops. */
  readonly startFirst: boolean;
  /** Of the swarm, where their number changes: how many there are, and how many may fail. */
  readonly managers?: { readonly before: ManagerCount; readonly after: ManagerCount };
}

export interface ManagerCount {
  readonly total: number;
  readonly mayFail: number;
}

export interface PreviewStep {
  readonly serviceId: string;
  /** 0 in global mode. */
  readonly slot: number;
  /** "" for a task that is new. */
  readonly from: string;
  /** "" for one that goes, or finds no place. */
  readonly to: string;
  readonly what: "starts" | "stops" | "is replaced" | "moves";
  /** Why it finds no place. */
  readonly why: string;
  /** Set if it moves away from a local volume. */
  readonly warning?: string;
}

export type StoreObject = Cluster | Node | Service | Task | Network | Secret | Config;

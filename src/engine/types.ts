/**
 * The public interface of the engine. The API translates HTTP into these calls, and the swarm executor
 * (src/engine/swarm/) uses the same calls for its tasks. The engine builds the Docker JSON that clients receive. `ref`
 * is a name, a full id or an unambiguous id prefix; an unknown one throws Docker's "No such …".
 */
import type { Duplex, Readable, Writable } from "node:stream";
import type { PinnedDirectory, PossibleTwin, Task } from "#proto/docker/swarmkit/objects_pb.js";
import type { Emitter } from "../base/async.ts";
import type { Platform } from "../base/platform.ts";
import type { EndpointRequest, NetworkController, NetworkSpec, TaskGeneration } from "../network/types.ts";
import type { Image, ImageConfig, OutputChunk, Progress, RegistryAuth, Runtime } from "../runtime/types.ts";
import type { NestedVolume } from "../swarm/calls/check-calls.ts";
import type { FoundVolume } from "../swarm/calls/search-calls.ts";
import type { SendDeletedVolumes, SwarmNode } from "../swarm/types.ts";
import type { NodeTransfers } from "../swarm/volumes/transfers.ts";
import type { ContainerDefaults } from "./defaults.ts";
import type { DiskPressure } from "./disk-pressure.ts";
import type { EventQuery, StoredEvent } from "./event-types.ts";
import type {
  ContainerConfig,
  ExecConfig,
  HostConfig,
  NetworkCreate,
  NetworkingConfig,
  VolumeCreate,
} from "./request-schemas.ts";

/** Filter name to its values, in order. */
export type Filters = ReadonlyMap<string, readonly string[]>;
/** A JSON object for clients, in Docker's format. */
export type Json = Record<string, unknown>;

/** `docker events`. `time` is derived when it is sent. */
export interface EngineEvent {
  readonly type:
    | "container"
    | "image"
    | "network"
    | "volume"
    | "plugin"
    | "daemon"
    | "service"
    | "node"
    | "secret"
    | "config"
    | "task";
  readonly action: string;
  readonly id: string;
  readonly attributes: Readonly<Record<string, string>>;
  readonly scope: "local" | "swarm";
  /** Milliseconds since the epoch. */
  readonly at: number;
}

export interface Engine extends AsyncDisposable {
  readonly runtime: Runtime;
  readonly network: NetworkController;
  readonly containers: Containers;
  readonly images: Images;
  readonly volumes: Volumes;
  /** This node's side of moving volumes. */
  readonly transfers: NodeTransfers;
  readonly plugins: Plugins;
  readonly networks: Networks;
  readonly system: System;
  readonly events: Events;
  /** The daemon's current default settings for containers. */
  readonly defaults: ContainerDefaults;
  readonly diskPressure: Pick<DiskPressure, "problem" | "onChange">;
  readonly retainedLogs: RetainedLogIndex;
  /** Sets the volumes and images that pruning spares. */
  readonly pruneExemptions: { set(next: { volumes: string[]; images: string[] }): void };
  readonly pinnedDirectories: PinnedDirectories;
  readonly pinnedDisks: { watch(directories: readonly PinnedDirectory[]): void };
  /** Reports to the managers the pinned volumes that users delete, while it has a sender. */
  readonly deletionReports: { connect(send: SendDeletedVolumes | undefined): void };
  /** Describes those of the named volumes that this host has. */
  findVolumes(names: readonly string[]): Promise<FoundVolume[]>;
  /** The stored events of the last seven days. */
  readonly history: {
    read(query: EventQuery): Promise<StoredEvent[]>;
    /** Stores an event that only the caller knows about, such as who requested a change. */
    add(event: Omit<StoredEvent, "at">): void;
  };
  /** This host's swarm node; undefined until `connectSwarm`. */
  readonly swarm: SwarmNode | undefined;
  /** Gives the engine its swarm node and the networks that come with it. Called once, before the API is served. */
  connectSwarm(node: SwarmNode, networks: SwarmNetworkSource): void;
  /** Replaces the previous daemon's API socket in running containers with the socket at this path. Never rejects. */
  renewSocket(path: string): Promise<void>;
  /** For a host shutdown: stops every container with its own signal and grace period. Resolves when none is running. */
  powerOff(): Promise<void>;
}

export interface Events {
  readonly stream: Emitter<EngineEvent>;
  /** Swarm task events. They are separate because they can be very numerous. */
  readonly tasks: Emitter<EngineEvent>;
  emit(event: Omit<EngineEvent, "at" | "scope"> & { scope?: EngineEvent["scope"] }): void;
  /** The number of clients that follow events. */
  watchers(): number;
  /** Docker's documents, past (bounded history) and future, until `until` or abort. */
  watch(options: { since?: string; until?: string; filters: Filters; signal: AbortSignal }): AsyncIterable<Json>;
}

/** A swarm network as the managers, or this node's tasks, know it. */
export interface SwarmNetworkView {
  readonly spec: NetworkSpec;
  /** The version of the store object. The creation date is in `spec`. */
  readonly version?: bigint;
}

/** Overlay networks come from the managers. Implemented in src/engine/swarm/. */
export interface SwarmNetworkSource {
  /**
   * Lists all swarm networks on a manager, those in use on a worker, and none outside a swarm. With `name`, the result
   * includes at least the networks of that name.
   */
  list(name?: string): SwarmNetworkView[];
  /** Finds a predefined swarm network by id or name. Lists omit these (bridge and host), but services may name them. */
  predefined(ref: string): SwarmNetworkView | undefined;
  /** Creates a swarm-scoped network and returns its id. Throws Docker's error on a worker. */
  create(request: NetworkCreate): Promise<{ Id: string; Warning: string }>;
  remove(id: string): Promise<void>;
  /** Returns an assigned task's endpoints with their addresses, and creates their networks on this node. */
  attachments(task: Task, signal?: AbortSignal): Promise<TaskAttachment[]>;
}

/** One network of a task, ready to connect to. */
export interface TaskAttachment {
  readonly network: NetworkSpec;
  /** This node's load balancer address (CIDR) on the network, if known. */
  readonly lbAddress?: string;
  readonly request: Omit<EndpointRequest, "networkId">;
}

/** A task's identity and rules for network policy. `labels` are its service's `liveLabels`. */
export interface TaskPolicy {
  readonly service: string;
  readonly stack: string;
  readonly labels: Record<string, string>;
  /** See `SandboxPolicy.stackServices`. */
  readonly stackServices: { name: string; aliases: string[] }[];
}

/** What a swarm task's container has beyond `docker run`. */
export interface TaskExtras {
  /** Connected in this order instead of HostConfig's networks. May be empty. */
  readonly attachments: TaskAttachment[];
  readonly policy?: TaskPolicy;
  /** Equal for the tasks that run the same version of their service. */
  readonly version?: string;
  /** Where pinned volumes are mounted. An image's VOLUME below one gets no anonymous volume. */
  readonly pinnedTargets?: readonly string[];
  /** Secrets and configs: written under a tmpfs, bound read-only at `target`. */
  readonly files: { target: string; data: Uint8Array; uid: number; gid: number; mode: number }[];
}

export interface ContainerCreate {
  /** "" chooses a random name. */
  readonly name: string;
  readonly platform?: string;
  /** The image to use, whatever `config.Image` names on this host. */
  readonly imageId?: string;
  readonly config: ContainerConfig;
  readonly hostConfig: HostConfig;
  readonly networking: NetworkingConfig;
  readonly task?: TaskExtras;
  /** Read-only mounts leave what is mounted below them writable, as clients before API 1.44 expect it. */
  readonly flatReadOnly?: boolean;
}

/** What a forwarded connection reaches. */
export interface PortTarget {
  readonly container: string;
  /** A manager adds this name, which selects the task and its replacements. */
  readonly task?: string;
  readonly address: string;
  /** Why a connection would be refused at the moment. */
  readonly problem?: string;
}

export interface LogOptions {
  readonly stdout: boolean;
  readonly stderr: boolean;
  readonly follow: boolean;
  /** Number of last lines, undefined for all. */
  readonly tail?: number;
  /** Milliseconds since the epoch; fractions count. */
  readonly since?: number;
  readonly until?: number;
  readonly signal: AbortSignal;
}

/** A removed task whose log is retained. Times are in milliseconds since the epoch. */
export interface RetainedTask {
  readonly serviceId: string;
  readonly taskId: string;
  readonly slot: number;
  /** Equal for the tasks that ran the same version of their service. */
  readonly version: string;
  readonly createdAt: number;
  readonly endedAt: number;
  readonly removedAt: number;
  /** The container's attributes, which belong to each line. */
  readonly attributes: Readonly<Record<string, string>>;
}

export interface RetainedLogIndex {
  /** The IDs of the services that have retained logs. */
  services(): string[];
  of(serviceId: string): (RetainedTask & { readonly path: string })[];
  removeServices(serviceIds: readonly string[]): Promise<void>;
}

/** One line (with its newline) as it was logged. `time` is RFC 3339 with nanoseconds. */
export interface LogEntry {
  readonly stream: "stdout" | "stderr";
  readonly line: Buffer;
  readonly time: string;
}

/** The streams of an attach or exec client. */
export interface AttachIo {
  readonly input: Readable;
  write(chunk: Pick<OutputChunk, "stream" | "data">): Promise<void>;
  /** Writes many short chunks in one call. */
  writeAll(chunks: readonly Pick<OutputChunk, "stream" | "data">[]): Promise<void>;
  readonly signal: AbortSignal;
}

/** A validated session. All request errors have been thrown by now, so the HTTP connection can be hijacked. */
export interface AttachSession {
  readonly tty: boolean;
  /** Resolves when the process exits, or the client detaches or disconnects. */
  run(io: AttachIo): Promise<void>;
}

export interface AttachOptions {
  readonly stdin: boolean;
  readonly stdout: boolean;
  readonly stderr: boolean;
  /** Replay the log first. */
  readonly logs: boolean;
  /** Stream live output. */
  readonly stream: boolean;
  /** "" for ctrl-p,ctrl-q. */
  readonly detachKeys: string;
}

export type WaitCondition = "not-running" | "next-exit" | "removed";

export interface ContainerCheck {
  /** Without the image, its platform, user and command are not checked. */
  readonly hasImage: boolean;
  /** The volumes that a transfer will have put in place by the start. */
  readonly incoming: readonly string[];
}

export interface Containers {
  /** Why a task's container could not be created and started now. Runs no process, and creates no volume. */
  check(request: ContainerCreate, options: ContainerCheck): Promise<string[]>;
  /** Lists the running tasks' anonymous volumes that hold files meant for another mount. */
  nestedVolumes(): Promise<NestedVolume[]>;
  create(request: ContainerCreate): Promise<{ Id: string; Warnings: string[] }>;
  /**
   * `isChecked` skips the check of a pinned task's data. The swarm agent sets it, because it runs that check itself.
   */
  start(ref: string, options?: { readonly isChecked: boolean }): Promise<void>;
  /** `timeout` in seconds: -1 waits for ever, undefined takes the container's own. Throws notModified when stopped. */
  stop(ref: string, options?: { timeout?: number; signal?: string; isTaskShutdown?: boolean }): Promise<void>;
  restart(ref: string, options?: { timeout?: number; signal?: string }): Promise<void>;
  kill(ref: string, signal?: string): Promise<void>;
  pause(ref: string): Promise<void>;
  unpause(ref: string): Promise<void>;
  rename(ref: string, name: string): Promise<void>;
  /** `volumes` removes its anonymous volumes too, except `keptVolumes` and those that are pinned. */
  remove(
    ref: string,
    options: { force: boolean; volumes: boolean; link?: boolean; keptVolumes?: readonly string[] },
  ): Promise<void>;
  /** Throws synchronously for an unknown container. `exit` resolves when the condition is met. */
  wait(
    ref: string,
    condition: WaitCondition,
    signal?: AbortSignal,
  ): {
    exit: Promise<{ StatusCode: number; Error?: { Message: string } }>;
    /** The exit of the current process, before its output is stored and its networks are released. */
    processExit?: Promise<unknown> | undefined;
  };
  update(ref: string, change: Partial<HostConfig>): Promise<{ Warnings: string[] }>;
  prune(filters: Filters): Promise<{ ContainersDeleted: string[] | null; SpaceReclaimed: number }>;

  /** The full id. */
  resolve(ref: string): string;
  /**
   * Resolves `--network container:X`. An undefined path means the host network. Throws unless the container is running.
   */
  networkToJoin(ref: string): { readonly owner: { readonly id: string }; readonly path: string | undefined };
  /** Docker's inspect document. */
  inspect(ref: string, options?: { size?: boolean; version?: string }): Promise<Json>;
  list(options: ContainerList): Promise<Json[]>;
  /** Like `list`, but builds each document only when it is serialized. */
  written(options: ContainerList): Promise<Unwritten[]>;
  /** The status that the executor needs, without the cost of an inspect document. */
  state(ref: string): ContainerStatus;
  /** The container's volumes and bind mounts, including the volumes that its image declares. */
  mounts(ref: string): Promise<ContainerMount[]>;
  /** Looks for database servers in the container now, and returns every mount on which it has been seen to run one. */
  databases(ref: string): Promise<SeenDatabases>;
  /** The other containers that run a server on a directory that this one mounts writable at the same path. */
  serversBeside(ref: string, startingIds: readonly string[]): Promise<ServerBeside[]>;

  logs(
    ref: string,
    options: LogOptions,
  ): { tty: boolean; entries: AsyncIterable<readonly LogEntry[]>; attributes: Readonly<Record<string, string>> };
  attach(ref: string, options: AttachOptions): AttachSession;
  resize(ref: string, width: number, height: number): Promise<void>;
  top(ref: string, psArgs: string): Promise<{ Titles: string[]; Processes: string[][] }>;
  /** Yields one document unless streaming. The first document of a stream has empty precpu statistics. */
  stats(ref: string, options: { stream: boolean; oneShot: boolean; signal: AbortSignal }): AsyncIterable<Json>;

  portTarget(ref: string, port: number): PortTarget;
  /** Opens a TCP connection to the container's network address. */
  connectToPort(ref: string, port: number): Promise<Duplex>;

  execCreate(ref: string, config: ExecConfig): Promise<{ Id: string }>;
  execStart(
    id: string,
    options: { detach: boolean; tty: boolean; consoleSize?: number[]; detachKeys?: string; hangsUp?: boolean },
  ): Promise<AttachSession>;
  execInspect(id: string): Json;
  execResize(id: string, width: number, height: number): Promise<void>;

  export(ref: string): Promise<Readable>;
  changes(ref: string): Promise<{ Kind: number; Path: string }[]>;
  archiveStat(ref: string, path: string): Promise<Json>;
  archiveGet(ref: string, path: string): Promise<{ stat: Json; body: Readable }>;
  archivePut(
    ref: string,
    path: string,
    tar: Readable,
    options: { noOverwriteDirNonDir: boolean; copyUidGid: boolean },
  ): Promise<void>;

  connect(ref: string, networkRef: string, settings: import("./request-schemas.ts").EndpointSettings): Promise<void>;
  disconnect(ref: string, networkRef: string, force: boolean): Promise<void>;
  /** Whether a container uses the address that the managers allocated for this attachment. */
  isAttached(attachmentId: string): boolean;
  /** The standalone containers that have an address from the managers. `isStatic`: the user chose it. */
  attached(): { containerId: string; networkId: string; isStatic: boolean }[];
  /**
   * Replaces a running container's address with a new one from the managers, if it still has `address` ("ip/prefix").
   */
  reattach(containerId: string, networkId: string, address: string): Promise<void>;
  /** Removes swarm networks from containers after this host has left the swarm. */
  leaveSwarm(): Promise<void>;
  /**
   * Call this before `runtime.start` for an internal container that appears in no list. Disposing removes the
   * container, with retries if necessary. After a crash, the next daemon removes it.
   */
  claim(id: string): AsyncDisposable;
  /** Changes the network policy of a task's container, running or not. */
  setPolicy(ref: string, policy: TaskPolicy): Promise<void>;
  /** Sets the service discovery state of a task's container. See NetworkController.setActivity. */
  setActivity(
    ref: string,
    activity: "starting" | "active" | "draining" | "inactive",
    generation?: TaskGeneration,
  ): Promise<void>;
}

export interface ContainerStatus {
  readonly id: string;
  readonly name: string;
  readonly status: "created" | "running" | "paused" | "restarting" | "exited" | "removing" | "dead";
  /** A `docker restart` is in progress, so an exit is not final. */
  readonly restartRequested?: boolean;
  /** A plugin is still unmounting one of its volumes. `wait` waits for that. */
  readonly isUnmounting?: boolean;
  readonly pid: number;
  readonly exitCode: number;
  readonly oomKilled: boolean;
  readonly error: string;
  /** Undefined where there is no health check. */
  readonly health: "starting" | "healthy" | "unhealthy" | undefined;
  readonly lastProbe?: { readonly exitCode: number; readonly output: string } | undefined;
  readonly startedAt: string;
  readonly finishedAt: string;
  readonly labels: Readonly<Record<string, string>>;
}

export interface ContainerMount {
  readonly target: string;
  /** "special" binds a socket, a pipe or a character device. "held" is an image's VOLUME in a named one. */
  readonly kind: "volume" | "bind" | "special" | "held";
  /** The volume has options or another driver. */
  readonly hasOptions?: boolean;
  /** It binds a writable directory, or is a writable volume with a device, on a disk of this host: no network, cluster, FUSE or memory file system. */
  readonly isLocal?: boolean;
}

export interface DatabaseMount {
  readonly target: string;
  /** As `databases.ts` names it. */
  readonly server: string;
  /** The name of an anonymous volume. */
  readonly volume?: string;
}

export interface SeenDatabases {
  readonly mounts: readonly DatabaseMount[];
  /** The first that was seen. A cache has no mounts. */
  readonly server?: string;
  /** False while the container is so young that a server may be about to start, or to open its files. */
  readonly isSettled: boolean;
}

/** Another container that runs a server on the directory that a container mounts at `target`. */
export interface ServerBeside extends Pick<ContainerStatus, "id" | "name" | "labels"> {
  readonly target: string;
  /** The volume or path, as the container that asks names it. */
  readonly source: string;
  readonly server: string;
  readonly isTask: boolean;
}

export interface Images {
  /** With `sharedSize`, each entry includes the bytes that it shares with other images. */
  list(options: { filters: Filters; sharedSize?: boolean; manifests?: boolean }): Promise<Json[]>;
  /** If `platform` is given, here and in the methods below, an image for another platform counts as not found. */
  inspect(ref: string, options?: { platform?: Platform; manifests?: boolean }): Promise<Json>;
  history(ref: string, platform?: Platform): Promise<Json[]>;
  /** In-toto statements of these predicate types, or of all; with `bodies` the statements themselves too. */
  attestations(
    ref: string,
    options: { platform?: Platform; types: readonly string[]; bodies: boolean },
  ): Promise<Json[]>;
  /**
   * Yields progress messages and throws the final error. With `patient` (the default), a briefly unreachable registry
   * is retried.
   */
  pull(
    reference: string,
    options: {
      auth?: RegistryAuth;
      platform?: string;
      patient?: boolean;
      forTask?: boolean;
      keepsTag?: boolean;
      signal?: AbortSignal;
    },
  ): AsyncIterable<Progress>;
  /** Like `pull`, for every tag of a repository. */
  pullAll(
    repository: string,
    options: { auth?: RegistryAuth; platform?: string; signal?: AbortSignal },
  ): AsyncIterable<Progress>;
  push(request: PushRequest): AsyncIterable<Json>;
  commit(request: CommitRequest): Promise<{ Id: string }>;
  login(auth: RegistryAuth, signal?: AbortSignal): Promise<void>;
  load(archive: Readable, options: { quiet: boolean; platforms?: readonly Platform[] }): AsyncIterable<Json>;
  importTar(
    tar: Readable,
    options: { reference?: string; config: ImageConfig; comment?: string; platform?: string },
  ): AsyncIterable<Json>;
  save(references: string[], out: Writable, platforms?: readonly Platform[]): Promise<void>;
  /** Expands the references to save: a repository without a tag means all of its tags. Throws if one is not present. */
  toSave(references: string[], platforms?: readonly Platform[]): Promise<string[]>;
  tag(ref: string, repo: string, tag: string): Promise<void>;
  remove(ref: string, options: { force: boolean; platforms?: Platform[] }): Promise<Json[]>;
  prune(filters: Filters): Promise<Json>;
  /** Removes the matching images that no container uses. */
  removeUnused(isUnwanted: (image: Image) => boolean): Promise<{ count: number; bytes: number }>;
  /** Whether the image is present locally. */
  has(ref: string): Promise<boolean>;
}

export interface Volumes {
  create(request: VolumeCreate): Promise<Json>;
  list(filters: Filters): Promise<{ Volumes: Json[]; Warnings: string[] | null }>;
  inspect(name: string): Promise<Json>;
  remove(name: string, force: boolean): Promise<void>;
  prune(filters: Filters, version?: string): Promise<{ VolumesDeleted: string[]; SpaceReclaimed: number }>;
}

/** A plugin in a registry. */
export interface PluginSource {
  readonly remote: string;
  readonly auth: RegistryAuth | undefined;
  readonly signal: AbortSignal;
}

export interface PluginDownload {
  /** The plugin's name on this host. */
  readonly name: string;
  readonly progress: AsyncIterable<Json>;
}

type Privileges = { Name: string; Description: string; Value: string[] }[];

export interface Plugins {
  /** The installed volume plugins, legacy and managed, whether or not they respond. */
  volumeDrivers(): string[];
  onVolumeDriversChange(listener: () => void): () => void;
  list(filters: Filters): Json[];
  inspect(ref: string): Json;
  privileges(source: PluginSource): Promise<Privileges>;
  create(name: string, archive: Readable): Promise<void>;
  install(alias: string, source: PluginSource, granted: Privileges): PluginDownload;
  upgrade(ref: string, source: PluginSource, granted: Privileges): PluginDownload;
  push(ref: string, access: Omit<PluginSource, "remote">): AsyncIterable<Json>;
  set(ref: string, assignments: readonly string[]): Promise<void>;
  /** `timeout` is in seconds; 0 selects the default. */
  enable(ref: string, timeout: number): Promise<void>;
  disable(ref: string, force: boolean): Promise<void>;
  remove(ref: string, force: boolean): Promise<void>;
}

export interface ContainerList {
  readonly all: boolean;
  readonly limit?: number;
  readonly size: boolean;
  /** Adds the manifest and platform of each container's image. */
  readonly manifests?: boolean;
  readonly filters: Filters;
}

/** A document that is built only when it is serialized. */
export interface Unwritten {
  toJSON(): Json;
}

export interface Networks {
  create(request: NetworkCreate): Promise<{ Id: string; Warning: string }>;
  list(filters: Filters): Promise<Json[]>;
  inspect(ref: string, options?: { verbose?: boolean; scope?: string; status?: boolean }): Promise<Json>;
  remove(ref: string): Promise<void>;
  prune(filters: Filters): Promise<{ NetworksDeleted: string[] | null }>;
  /** Finds a local or swarm network by full ID, then by full name, then by ID prefix. */
  find(ref: string): NetworkSpec | undefined;
}

export interface System {
  /** Without `Swarm` and `Warnings`, which the API adds. */
  info(): Promise<Json>;
  version(): Promise<Json>;
  diskUsage(types: readonly string[]): Promise<Json>;
}

export interface CommitRequest {
  readonly container: string;
  /** "" for no name. */
  readonly repo: string;
  readonly tag: string;
  readonly comment: string;
  readonly author: string;
  /** Derives the image's configuration from the container's. */
  readonly change: (config: ImageConfig) => ImageConfig;
  /** Pause the container during the commit. */
  readonly pause: boolean;
  /** Overrides the container's own configuration. */
  readonly config?: ContainerConfig;
}

export interface PushRequest {
  /** Without tag: all tags of the repository. */
  readonly name: string;
  readonly tag: string;
  readonly platform?: Platform;
  readonly auth?: RegistryAuth;
  readonly signal?: AbortSignal;
}

/** A pinned service with data on this node. */
export interface CheckedService {
  readonly id: string;
  readonly needsSingleWriter: boolean;
}

export interface DirectoryCheck {
  readonly path: string;
  /**
   * `empty` and `replaced` both mean another directory than the recorded one: without files, and with them. `removed`
   * means that a submount is gone together with its mount point.
   */
  readonly difference: "missing" | "empty" | "replaced" | "removed" | undefined;
  /** Records the directory as the slot's, because a task starts on it. */
  accept(): void;
}

/** What this node has seen of its pinned volumes and bind mounts. */
export interface PinnedDirectories {
  /** Takes all of this node's pinned directories, and so records them without waiting for a task to start. */
  watch(directories: readonly PinnedDirectory[], services?: readonly CheckedService[]): void;
  /** A task has exited, and may have written the directory's first files just before. */
  lookAgain(directory: PinnedDirectory): void;
  check(directory: PinnedDirectory): Promise<DirectoryCheck>;
  isSameDirectory(twin: PossibleTwin): Promise<boolean>;
}

/**
 * The public interface of the runtime module: images, containers, exec and stdio on containerd. Its only link to
 * networking is the path of a network namespace.
 */
import type { Readable, Writable } from "node:stream";
import type { Platform } from "../base/platform.ts";
import type { CdiEdits } from "./cdi/spec-file.ts";
import type { CgroupDriver } from "./cgroups.ts";
import type { OciRuntime } from "./oci.ts";

/** An image as Docker lists it. `id` is the digest of its config ("sha256:…"). */
export interface Image {
  readonly id: string;
  /** Names that point at it: "docker.io/library/alpine:latest" in full form. */
  readonly references: string[];
  readonly repoDigests: string[];
  readonly created: string;
  /** When the image was last tagged, if recorded. */
  readonly taggedAt?: string;
  /** Bytes of its layers, unpacked. */
  readonly size: number;
  readonly author?: string;
  /** The image and container that it was committed from; "" otherwise. */
  readonly parent?: string;
  readonly container?: string;
  /** The size of each layer, lowest first. */
  readonly layerSizes?: readonly number[];
  /** Its manifest, and its size in the content store: manifest, config and compressed layers. */
  readonly packed?: {
    readonly manifest: { readonly mediaType: string; readonly digest: string; readonly size: number };
    readonly size: number;
  };
  readonly config: ImageConfig;
  /** Diff ids of its layers, lowest first. */
  readonly layers: string[];
  readonly os: string;
  readonly architecture: string;
  readonly variant?: string;
  readonly history: { created?: string; created_by?: string; comment?: string; empty_layer?: boolean }[];
  /** For a multi-platform image: the digest of the index that each name or id refers to. */
  readonly indexes?: Readonly<Record<string, string>>;
  /** The image is a variant of a local multi-platform image, and is not listed separately. */
  readonly hidden?: boolean;
  /**
   * The image's id and names, as far as they were fetched only for swarm tasks, and not built, loaded, pulled or tagged
   * by a user.
   */
  readonly fetched?: readonly string[];
}

/** What a tag names on this host. */
export interface TaggedImage {
  /** The image for each platform; this host's default comes first. `platform` has the form "linux/amd64". */
  readonly variants: readonly { readonly id: string; readonly platform: string }[];
  /** When the tag was set, in milliseconds since the epoch. */
  readonly taggedMs: number;
  /** The image was pulled from or pushed to the tag's repository. */
  readonly fromRegistry: boolean;
  /** The platforms that the name stands for. For a digest, they include those that only the registry has. */
  readonly platforms?: readonly string[];
  /** Its digests in that repository, the latest first. */
  readonly digests?: readonly string[];
}

/** One image's blobs, for another node. They are protected from removal until the offer is disposed. */
export interface ImageOffer extends AsyncDisposable {
  /** The digest of its manifest, or of an index that lists it. */
  readonly top: string;
  /** The size of each blob, by digest. */
  readonly sizes: ReadonlyMap<string, number>;
  read(digest: string, offset: number): AsyncIterable<Uint8Array>;
}

/** A manifest in a multi-platform image's index, other than the default one on this host. */
export interface IndexMember {
  readonly manifest: Layer["blob"];
  /** Its size in the content store; 0 if it is not available locally. */
  readonly size: number;
  /** Meaningful only for images. */
  readonly platform: Platform;
  /** For an attestation: the digest of the image that it describes. */
  readonly about?: string;
  /** For a variant that has been unpacked: its id and unpacked size. */
  readonly used?: { readonly id: string; readonly size: number };
}

/** An in-toto statement about an image, such as its provenance. */
export interface AttestationStatement {
  readonly descriptor: Layer["blob"];
  readonly predicateType: string;
  read(): Promise<Buffer>;
}

/** The `config` part of an OCI image configuration, with Docker's extensions. */
export interface ImageConfig {
  readonly User?: string;
  readonly Env?: string[];
  readonly Entrypoint?: string[] | null;
  readonly Cmd?: string[] | null;
  readonly WorkingDir?: string;
  readonly Labels?: Record<string, string> | null;
  readonly ExposedPorts?: Record<string, object> | null;
  readonly Volumes?: Record<string, object> | null;
  readonly StopSignal?: string;
  readonly Healthcheck?: {
    Test?: string[];
    Interval?: number;
    Timeout?: number;
    StartPeriod?: number;
    StartInterval?: number;
    Retries?: number;
  };
  readonly Shell?: string[];
  readonly OnBuild?: string[] | null;
  readonly ArgsEscaped?: boolean;
}

/** One line of progress of a pull, push, load or import, in the shape of Docker's JSON stream. */
export interface Progress {
  readonly status: string;
  readonly id?: string;
  readonly progressDetail?: { current?: number; total?: number };
}

export interface RegistryAuth {
  readonly username?: string;
  readonly password?: string;
  readonly identitytoken?: string;
  /** A bearer token that is sent to the registry as it is. */
  readonly registrytoken?: string;
  readonly serveraddress?: string;
}

/** The options of `docker commit`. */
export interface CommitOptions {
  readonly containerId: string;
  /** The container's image. */
  readonly imageId: string;
  readonly reference?: string;
  readonly config: ImageConfig;
  readonly comment?: string;
  readonly author?: string;
  /** The command that produced the layer. */
  readonly createdBy: string;
  readonly now: Date;
}

export interface PushedTag {
  readonly tag: string;
  readonly digest: string;
  /** Bytes of the manifest. */
  readonly size: number;
}

/** One path that a container changed against its image. */
export interface FileChange {
  readonly path: string;
  readonly kind: "modified" | "added" | "deleted";
}

export interface Distribution {
  readonly descriptor: { readonly mediaType: string; readonly digest: string; readonly size: number };
  readonly platforms: readonly { readonly os: string; readonly architecture: string; readonly variant?: string }[];
}

/** A source of manifests and blobs, such as a registry or a build client. */
export interface BlobSource {
  /** The returned bytes match the requested digest. */
  manifest(digest: string): Promise<{ readonly bytes: Buffer; readonly digest: string; readonly mediaType: string }>;
  /** The caller must verify the digest. */
  blob(digest: string, size: number, download?: BlobDownload): AsyncIterable<Uint8Array>;
}

export interface BlobDownload {
  readonly signal?: AbortSignal;
  /** Called before the download waits to retry. */
  readonly onRetry?: (delayMs: number) => void;
}

/** A destination for manifests and blobs. */
export interface BlobSink {
  has(digest: string): Promise<boolean>;
  /** `open` returns a fresh stream for each attempt. */
  putBlob(blob: Layer["blob"], open: () => Readable): Promise<void>;
  /** Called after everything that the manifest references. `last` marks the top-level one, which gets the tag. */
  putManifest(manifest: Layer["blob"], bytes: Buffer, last: boolean): Promise<void>;
}

export interface ImageRemoval {
  readonly force?: boolean;
  /** `inUse` returns any container that uses the image, and `runs` a running container that does. */
  readonly inUse: (imageId: string) => string | undefined;
  readonly runs?: (imageId: string) => string | undefined;
}

export type RemovedPart = { Untagged: string } | { Deleted: string };

export interface PrunedImage {
  readonly image: Image;
  readonly parts: readonly RemovedPart[];
  /** The size of the layers that no other image shares. */
  readonly bytes: number;
}

export interface ImageStore {
  list(): Promise<Image[]>;
  /**
   * Finds an image by reference (normalized here: "alpine" is "docker.io/library/alpine:latest"), id or id prefix.
   * `platform` selects a variant of a multi-platform image, falling back to the default one.
   */
  find(nameOrId: string, platform?: Platform): Promise<Image | undefined>;
  /** Whether an image still exists after any removal in progress. Later removals check for users after this call. */
  remains(id: string): Promise<boolean>;
  /** Returns a function for bulk lookups of index members. Its result is empty for a single-platform image. */
  members(): (image: Image) => Promise<IndexMember[]>;
  /** The attestations for an image's manifest of this platform, or of the default one. */
  attestations(nameOrId: string, platform?: Platform): Promise<AttestationStatement[]>;
  /** Returns a function for bulk lookups in one listing of the images. */
  finder(): Promise<(nameOrId: string) => Image | undefined>;
  /** Expands each repository without a tag or digest to all its tags, if it has any. */
  withAllTags(references: readonly string[]): Promise<string[]>;
  /**
   * Loads a Docker or OCI archive, and returns the references, or ids for untagged images. `platforms` restricts
   * multi-platform images.
   */
  load(archive: Readable, onProgress?: (p: Progress) => void, platforms?: readonly Platform[]): Promise<string[]>;
  /** Creates a single-layer image from a root file system tarball, and returns its id. */
  importTar(
    tar: Readable,
    options: { reference?: string; config?: ImageConfig; comment?: string; platform?: Platform },
  ): Promise<string>;
  /** `names` replaces the names of each image in the archive. `platforms` restricts multi-platform images. */
  save(
    references: string[],
    out: Writable,
    options?: { readonly names?: readonly string[]; readonly platforms?: readonly Platform[] },
  ): Promise<void>;
  tag(nameOrId: string, reference: string): Promise<void>;
  /**
   * Names an image NAME@DIGEST. The digest is not verified: it must come from an engine that has the image. One that no
   * registry has is recorded like the digest of an image from another node, so the image does not count as pulled.
   */
  addDigest(id: string, reference: string, isInRegistry: boolean): Promise<void>;
  /**
   * Returns Docker's list of what was untagged and deleted. Throws `conflict` if the image is in use and `force` is not
   * set.
   */
  remove(nameOrId: string, options: ImageRemoval): Promise<RemovedPart[]>;
  /** Removes the matching images with all their names. The predicate is evaluated right before each removal. */
  prune(isUnwanted: (image: Image) => boolean): Promise<PrunedImage[]>;
  /** With `patient` (the default), retries if the registry is unavailable for a few seconds. */
  pull(
    reference: string,
    options: {
      auth?: RegistryAuth;
      platform?: string;
      onProgress?: (p: Progress) => void;
      patient?: boolean;
      /** Do not move the name to the pulled image. */
      unnamed?: boolean;
      /** Name the image only by its digest. */
      keepsTag?: boolean;
      /** See `Image.fetched`. */
      forTask?: boolean;
      signal?: AbortSignal;
    },
  ): Promise<string>;
  /** Stores an image from `source`, under full `names` if any, and returns its id. */
  take(
    source: BlobSource,
    digest: string,
    options: { platform?: string; signal?: AbortSignal; names?: readonly string[]; forTask?: boolean },
  ): Promise<string>;
  /** Looks up the local images that a name refers to. `name` is a full name with a tag or digest. */
  tagged(name: string): Promise<TaggedImage | undefined>;
  /**
   * Opens an image's blobs for another node to fetch. `reference` is an image id or a full name. A name is offered only
   * with the document that its repo digest names, and only if its image runs on `platform`.
   */
  offer(reference: string, platform: Platform): Promise<ImageOffer | undefined>;
  /** Opens a reference in a registry for reading. `top` is the digest that it resolves to. */
  source(
    reference: string,
    options: { auth?: RegistryAuth; signal?: AbortSignal },
  ): Promise<{ source: BlobSource; top: string }>;
  /** Opens a reference in a registry for writing. */
  sink(reference: string, options: { auth?: RegistryAuth; signal?: AbortSignal }): Promise<BlobSink>;
  /** Lists a repository's tags in its registry. */
  tags(repository: string, options: { auth?: RegistryAuth; signal?: AbortSignal }): Promise<string[]>;
  /** The digest that a tag has in its registry. This does not count against Docker Hub's pull limit. */
  resolve(reference: string, options: { auth?: RegistryAuth; signal?: AbortSignal }): Promise<string>;
  /** Inspects an image in its registry without pulling it. */
  distribution(reference: string, options: { auth?: RegistryAuth; signal?: AbortSignal }): Promise<Distribution>;
  /** Pushes a local tag, with all its platforms or only the given one. */
  push(
    reference: string,
    options: { auth?: RegistryAuth; onProgress?: (p: Progress) => void; signal?: AbortSignal; platform?: Platform },
  ): Promise<PushedTag>;
  /** Returns the id of the new image. */
  commit(options: CommitOptions): Promise<string>;
  /** Verifies credentials. Throws `unauthorized`. */
  login(auth: RegistryAuth, signal?: AbortSignal): Promise<void>;
}

/** One layer of an image: the digest of its contents, and the blob that holds them. */
export interface Layer {
  readonly diffId: string;
  readonly blob: { readonly mediaType: string; readonly digest: string; readonly size: number };
}

export interface BaseImage {
  /** The configuration, byte for byte. */
  readonly config: Uint8Array;
  /** Lowest first. */
  readonly layers: readonly Layer[];
  /** The chain id of the layers; "" if there are none. */
  readonly chain: string;
  /** The digest of its manifest. */
  readonly manifest: string;
}

/** A writable layer. */
export interface OpenLayer {
  readonly key: string;
  readonly parent: string;
  /** The layer's directory on this host. Only its owner may write there, and not while it is mounted. */
  readonly upper: string;
  /** Directories of the layers below, topmost first. */
  readonly lower: readonly string[];
}

export interface CommittedLayer {
  /** Undefined if nothing was written; `chain` is then the parent's. */
  readonly layer: Layer | undefined;
  readonly chain: string;
  /** Bytes on the disk. */
  readonly size: number;
}

/** An entry of an index: an image or an attestation. */
export interface IndexEntry {
  readonly manifest: Layer["blob"];
  readonly platform: Platform;
  readonly annotations?: Readonly<Record<string, string>>;
}

export interface ImageParts {
  readonly config: Uint8Array;
  readonly layers: readonly Layer[];
  readonly names: readonly string[];
}

/** The layer operations of one job. Anything unreferenced when the job ends is garbage-collected. */
export interface LayerWork {
  /** Opens a base image. Its layers are protected for the job's duration, even if the image is removed. */
  base(imageId: string): Promise<BaseImage>;
  /** Like `base`, by the digest of a manifest. Undefined if that is no longer stored. */
  stored(manifestDigest: string): Promise<BaseImage | undefined>;
  /** Pulls a base without recording an image. To retain it, `keep` its manifest. `size` is that of its files. */
  pull(
    reference: string,
    options: Pick<Parameters<ImageStore["pull"]>[1], "auth" | "platform" | "onProgress" | "signal">,
  ): Promise<{ base: BaseImage; manifest: Layer["blob"]; size: number }>;
  /** Protects a chain, and a layer's blob, for the job's duration. */
  use(chain: string, layer?: Layer): Promise<void>;
  /**
   * Creates a writable layer on the chain `parent`. `key` may be the id of a container that will write to the layer.
   */
  open(parent: string, key?: string): Promise<OpenLayer>;
  discard(layer: OpenLayer): Promise<void>;
  /** Turns a writable layer into a read-only one. `below` lists the diff ids of the parent layers, lowest first. */
  commit(layer: OpenLayer, below: readonly string[]): Promise<CommittedLayer>;
  image(parts: ImageParts): Promise<{ id: string; manifest: Layer["blob"] }>;
  /** Writes a manifest for use in an index, without recording an image. */
  member(parts: Omit<ImageParts, "names">): Promise<Layer["blob"]>;
  /** Writes a document that references other blobs of this job. */
  document(mediaType: string, bytes: Uint8Array, refersTo?: readonly string[]): Promise<Layer["blob"]>;
  /** Downloads a layer and unpacks it on top of existing ones. */
  take(source: BlobSource, layer: Layer, below: readonly string[]): Promise<void>;
  /** Sends an index of this job and everything that it references. */
  send(index: Layer["blob"], sink: BlobSink): Promise<void>;
  /** Writes an index without recording an image. */
  list(entries: readonly IndexEntry[], annotations?: Readonly<Record<string, string>>): Promise<Layer["blob"]>;
  /** Records a multi-platform image. `main` is the default variant on this host. */
  index(
    main: Omit<ImageParts, "names">,
    entries: readonly IndexEntry[],
    annotations?: Readonly<Record<string, string>>,
  ): Promise<{ id: string; index: Layer["blob"] }>;
}

/** Layer operations for the image builder. */
export interface Layers {
  work<T>(job: (work: LayerWork) => Promise<T>): Promise<T>;
  has(chain: string): Promise<boolean>;
  /** The directories of a chain's layers, topmost first. They must not be written to. */
  directories(chain: string): Promise<readonly string[]>;
  /** Retains a chain and its topmost layer's blob under the caller's id until `release`. */
  keep(id: string, chain: string, layer: Layer | undefined): Promise<void>;
  release(id: string): Promise<void>;
  /** The ids passed to `keep` and not yet released. */
  kept(): Promise<string[]>;
  /** Runs garbage collection now. */
  collect(): Promise<void>;
}

export interface Mount {
  readonly type: "bind" | "tmpfs" | "volume";
  readonly source: string;
  readonly target: string;
  readonly readonly: boolean;
  /** Makes submounts read-only too; "tried" means only if the kernel and the OCI runtime support it. */
  readonly readonlyBelow?: "always" | "tried";
  readonly options: string[];
}

/** What is needed to create a container's root file system. */
export interface RootfsSpec {
  readonly id: string;
  readonly imageId: string;
  /** A chain id to use instead of the image's layers. */
  readonly chain?: string;
  /** A directory of this host to use instead of any layers. It is written in place, and outlives the container. */
  readonly directory?: string;
  /** Images whose layers must be retained for the container's lifetime, even if they are untagged. */
  readonly mountedImages?: readonly string[];
}

export interface ContainerSpec extends RootfsSpec {
  /** Name of its OCI runtime; absent for the default. */
  readonly ociRuntime?: string;
  readonly hostname: string;
  readonly domainname?: string;
  readonly args: string[];
  /** Overrides the defaults for PATH, HOSTNAME and TERM. A name without "=" unsets one of them. */
  readonly env: string[];
  readonly cwd: string;
  /** "user[:group]" by name or number, resolved inside the container's own /etc/passwd. */
  readonly user: string;
  readonly groups?: string[];
  readonly tty: boolean;
  readonly size?: TerminalSize | undefined;
  readonly openStdin: boolean;
  readonly labels: Record<string, string>;
  /** The network namespace to join; by default the host's. */
  readonly netnsPath?: string;
  /** Without `netnsPath`: a new network namespace instead of the host's. */
  readonly hasEmptyNetwork?: boolean;
  /** Files the engine wrote for it: bind-mounted over /etc/hosts, /etc/hostname, /etc/resolv.conf. */
  readonly etc?: { hosts: string; hostname: string; resolvConf: string };
  readonly mounts: Mount[];
  readonly readonlyRootfs?: boolean;
  readonly privileged?: boolean;
  readonly capAdd?: string[];
  readonly capDrop?: string[];
  readonly noNewPrivileges?: boolean;
  readonly seccompUnconfined?: boolean;
  /** Also applies to a privileged container. */
  readonly seccompProfile?: string;
  /** Whether /sys/fs/cgroup is writable. By default, only in a privileged container. */
  readonly writableCgroups?: boolean | undefined;
  /** "unconfined" or the name of a loaded profile. Absent or "docker-default" selects the default profile. */
  readonly apparmorProfile?: string;
  /** Replace the default lists of masked and read-only paths. */
  readonly maskedPaths?: string[];
  readonly readonlyPaths?: string[];
  /** By default a container gets its own cgroup namespace, except on cgroup v1 or if it is privileged. */
  readonly cgroupnsMode?: "private" | "host";
  readonly annotations?: Record<string, string>;
  readonly sysctls?: Record<string, string>;
  readonly ulimits?: { name: string; soft: number; hard: number }[];
  readonly devices?: { pathOnHost: string; pathInContainer: string; permissions: string }[];
  readonly deviceCgroupRules?: string[];
  /** What the container's CDI devices add to it, in order. */
  readonly cdiEdits?: readonly CdiEdits[];
  readonly resources?: Resources;
  readonly pidMode?: "private" | "host" | { containerPid: number };
  /**
   * Other containers can join a "shareable" namespace. Joining uses a process's IPC namespace and its container's
   * /dev/shm.
   */
  readonly ipcMode?: "private" | "shareable" | "host" | "none" | { containerPid: number; containerId: string };
  readonly utsMode?: "private" | "host";
  readonly shmSize?: number;
  readonly oomScoreAdj?: number;
  /** Of the first process and of every exec. */
  readonly umask?: number;
  /** Adds `/.dockerenv` and `/etc/mtab`, which a build step must not leave in its layer. */
  readonly hasInitFiles?: boolean;
  readonly init?: boolean;
  readonly cgroupParent?: string;
}

export type ThrottleKind = "readBps" | "writeBps" | "readIops" | "writeIops";

export interface Resources {
  readonly memory?: number;
  readonly memorySwap?: number;
  readonly memoryReservation?: number;
  readonly nanoCpus?: number;
  readonly cpuShares?: number;
  readonly cpuQuota?: number;
  readonly cpuPeriod?: number;
  readonly cpusetCpus?: string;
  readonly cpusetMems?: string;
  readonly pidsLimit?: number;
  readonly blkioWeight?: number;
  readonly blkioWeightDevices?: { path: string; value: number }[];
  /** Bytes or operations per second, by device node of the host. */
  readonly throttle?: Partial<Record<ThrottleKind, { path: string; value: number }[]>>;
  readonly oomKillDisable?: boolean;
  /** 0 to 100, cgroup v1 only. */
  readonly memorySwappiness?: number;
  /** Microseconds. */
  readonly cpuRealtimePeriod?: number;
  readonly cpuRealtimeRuntime?: number;
}

export interface ExitStatus {
  readonly exitCode: number;
  readonly exitedAt: string;
  readonly oomKilled: boolean;
}

export interface ProcessStats {
  readonly read: string;
  readonly cpu: {
    usageNs: number;
    userNs: number;
    systemNs: number;
    perCpuNs?: number[];
    throttling: { periods: number; throttledPeriods: number; throttledNs: number };
  };
  /** `failures`: how often the limit was hit, counted by cgroup v1 only. */
  readonly memory: {
    usage: number;
    limit: number;
    maxUsage?: number;
    failures?: number;
    stats: Record<string, number>;
  };
  readonly pids: { current: number; limit?: number };
  /** Bytes. */
  readonly blkio: { major: number; minor: number; op: string; value: number }[];
  /** Counted by cgroup v1 only. */
  readonly blkioOperations?: { major: number; minor: number; op: string; value: number }[];
}

/** Output of a process. With a TTY, everything is "stdout". */
export interface OutputChunk {
  readonly stream: "stdout" | "stderr";
  readonly data: Buffer;
  /** Milliseconds since the epoch. */
  readonly at: number;
}

/** The live stdio of a process: outputs are events, input is a writable that may be absent. */
export interface ProcessIo {
  /**
   * Adds a listener and returns a function that removes it. Output is held back indefinitely until the first listener
   * is added, so the caller that starts a process must call this or `discard`.
   */
  onOutput(listener: (chunk: OutputChunk) => void): () => void;
  /** Reads and drops the output, so that the process does not block. */
  discard(): void;
  /** Resolves when all output of the process has been seen. */
  readonly drained: Promise<void>;
  readonly stdin: Writable | undefined;
  /** Closes stdin of the process (end of file). */
  closeStdin(): Promise<void>;
  /** Apply backpressure: a process whose pipe is full blocks, as it would on a slow terminal. */
  pause?(): void;
  resume?(): void;
}

export interface StartedProcess {
  readonly pid: number;
  readonly io: ProcessIo;
  readonly exit: Promise<ExitStatus>;
  /** For a container's main process: reports each OOM kill of any process in the container, until this one exits. */
  readonly onOomKill?: (listener: () => void) => void;
  /** For a container's main process: reads its cgroup, which may still exist when `exit` resolves. */
  readonly usage?: () => CgroupUsage | undefined;
  /** The most memory that the cgroup has had, cache included, if the kernel still knows it. */
  readonly peakMemory?: () => number | undefined;
  /** The kernel's count, or 0 once the cgroup is gone. With cgroups v1, one kill can cause several events. */
  readonly oomKills?: () => number;
}

/** The part of `ProcessStats` that is cheap enough to read all the time. */
export interface CgroupUsage {
  readonly cpuNs: number;
  readonly throttledNs: number;
  /** Without the reclaimable page cache, as in `docker stats`. */
  readonly memory: number;
}

export interface ExecSpec {
  readonly execId: string;
  readonly args: string[];
  readonly env: string[];
  readonly cwd: string;
  readonly user: string;
  /** Additional groups of the user, as the container's own process has them. */
  readonly groups?: readonly string[];
  readonly tty: boolean;
  readonly size?: TerminalSize | undefined;
  readonly stdin: boolean;
  readonly privileged: boolean;
  /** No user waits for the process to start, so the start should cost little CPU time rather than be quick. */
  readonly isBackground?: boolean;
}

/** A terminal's initial size. Programs query it before any resize request can arrive. */
export interface TerminalSize {
  readonly height: number;
  readonly width: number;
}

export interface RuntimeVersion {
  readonly containerd: string;
  readonly containerdCommit: string;
  readonly runtime: string;
  readonly runtimeVersion: string;
  readonly runtimeCommit: string;
}

export interface ListedContainer {
  readonly id: string;
  readonly running: boolean;
  /** A paused container also counts as running. */
  readonly paused: boolean;
  /** The shim does not respond, so the state is unknown. */
  readonly unresponsive: boolean;
  /** Whether a task exists in any state, including created and stopped. */
  readonly task: boolean;
  /** 0 unless it runs. */
  readonly pid: number;
}

/** The availability of AppArmor on this host. */
export interface AppArmorState {
  /** Whether the kernel enforces profiles. */
  readonly enabled: boolean;
  /** The default profile; "" if there is none, and `missing` gives the reason. */
  readonly profile: string;
  readonly missing: string;
}

export interface Runtime extends AsyncDisposable {
  readonly images: ImageStore;
  readonly layers: Layers;
  /** The installed runtimes, default first. */
  readonly ociRuntimes: readonly OciRuntime[];
  readonly appArmor: AppArmorState;
  readonly cgroupDriver: CgroupDriver;
  version(): Promise<RuntimeVersion>;
  /**
   * Prepares the root file system in the background, once `after` has resolved. Operations that need it wait.
   * Idempotent.
   */
  create(spec: RootfsSpec, after?: Promise<void>): Promise<void>;
  /** Creates and starts the process. Throws with runc's message and leaves nothing half-started. */
  start(spec: ContainerSpec): Promise<StartedProcess>;
  /** Builds the OCI spec as `start` does, from the image alone, and throws what would fail. It creates no container. */
  check(spec: ContainerSpec): Promise<void>;
  /**
   * Adopts the process of a container that outlived the daemon; undefined if there is none. If it exited meanwhile,
   * `exit` is already settled. Throws `unavailable` if the state is unknown.
   */
  adopt(id: string): Promise<StartedProcess | undefined>;
  /** Hints that an exec is imminent, which starts the cgroup warm-up. Only affects latency. */
  expectExec(): void;
  exec(id: string, spec: ExecSpec): Promise<StartedProcess>;
  kill(id: string, signal: number, options?: { all?: boolean; execId?: string }): Promise<void>;
  resize(id: string, width: number, height: number, execId?: string): Promise<void>;
  pause(id: string): Promise<void>;
  unpause(id: string): Promise<void>;
  /** `former` holds the previous limits. Their device rules are removed unless `resources` has them too. */
  update(id: string, resources: Resources, former?: Resources): Promise<void>;
  stats(id: string): Promise<ProcessStats>;
  pids(id: string): Promise<number[]>;
  /** Like `pids`, but read from the cgroup, which is cheap enough to repeat. */
  cgroupPids(id: string): Promise<number[]>;
  /** Removes task, container and writable layer. Unknown ids are no error. */
  remove(id: string): Promise<void>;
  /** All containers known to containerd, running or not: what to adopt or sweep at start. */
  list(): Promise<ListedContainer[]>;
  /** On a shared containerd: the image of every container, including those of other engines. */
  madeFrom(): Promise<{ readonly id: string; readonly imageId: string }[]>;
  /** Kills and deletes a container's remaining task, and keeps the container. */
  end(id: string): Promise<void>;
  /** Schedules the cleanup of orphaned tasks and shims. Call it after all containers have been adopted. */
  sweep(): void;
  /** Mounts the files of one of a container's `mountedImages` at `place`, read-only. */
  mountImage(id: string, imageId: string, place: string): Promise<void>;
  /**
   * Runs `fn` with the path of the container's root file system, which is mounted if the container is stopped. With
   * `running`, the container must be running, and `fn` sees its mounts too, even if it exits meanwhile.
   */
  withRootfs<T>(id: string, fn: (path: string) => Promise<T>, options?: { running?: boolean }): Promise<T>;
  /** Runs `fn` with a read-only view of the container's layers, without its mounts. */
  withLayers<T>(id: string, fn: (path: string) => Promise<T>): Promise<T>;
  /** Resolves "user[:group]" with the container's /etc/passwd and /etc/group. */
  userOf(id: string, user: string): Promise<{ uid: number; gid: number }>;
  /** What the container changed on its root file system. */
  changes(id: string): Promise<FileChange[]>;
  /** Bytes of the writable layer. */
  writableSize(id: string): Promise<number>;
}

/** Limits for registry transfers. They are read on each use, because a reload can change them. */
export interface Transfers {
  /** Concurrent layer transfers, across all pulls and all pushes. */
  readonly downloads: number;
  readonly uploads: number;
  /** Attempts to resume an interrupted layer download. */
  readonly attempts: number;
}

export interface RuntimeOptions {
  /** Persistent state, including containerd's root. */
  readonly root: string;
  /** Run-time state: sockets, fifos. */
  readonly run: string;
  /** The socket of an external containerd to use instead of a managed one. */
  readonly address?: string;
  /** containerd namespace, default "skein". */
  readonly namespace?: string;
  /** The cgroup driver, default "cgroupfs". */
  readonly cgroupDriver?: CgroupDriver;
  /** Parent cgroup of all containers, default "/skein". */
  readonly cgroupParent?: string;
  /** The name of the default OCI runtime. */
  readonly defaultRuntime?: string;
  /** Replaces the detected runtimes, default first. A reload may change it. */
  readonly ociRuntimes?: readonly OciRuntime[];
  /** Replaces the installed docker-init or tini. */
  readonly initPath?: string;
  readonly registries?: import("./registry/registry-config.ts").RegistryRules;
  readonly transfers?: Transfers;
  readonly signal?: AbortSignal;
}

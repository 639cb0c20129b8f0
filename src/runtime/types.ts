/**
 * The door of the runtime room: images, containers, exec and stdio through containerd.
 * Knows no networks but the path of a network namespace.
 */
import type { Readable, Writable } from "node:stream";
import type { Platform } from "../base/platform.ts";
import type { CgroupDriver } from "./cgroups.ts";
import type { OciRuntime } from "./oci.ts";

/** An image as Docker lists it. `id` is the digest of its config ("sha256:…"). */
export interface Image {
  readonly id: string;
  /** Names that point at it: "docker.io/library/alpine:latest" in full form. */
  readonly references: string[];
  readonly repoDigests: string[];
  readonly created: string;
  /** When it last got one of its names, where that is recorded. */
  readonly taggedAt?: string;
  /** Bytes of its layers, unpacked. */
  readonly size: number;
  readonly author?: string;
  /** Ids of the image and the container that it was committed from, "" where it was not. */
  readonly parent?: string;
  readonly container?: string;
  /** The size of each layer, lowest first. */
  readonly layerSizes?: readonly number[];
  /** Its manifest, and the bytes that it has in the store: manifest, configuration, and layers as they were packed. */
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
  /** By name, or by id: the digest of the index for which it stands there, being one image of several. */
  readonly indexes?: Readonly<Record<string, string>>;
  /** It belongs to an image for several platforms that is here, and is no image of its own to users. */
  readonly hidden?: boolean;
}

/** What the index of an image for several platforms names beside the image that is the usual one here. */
export interface IndexMember {
  readonly manifest: Layer["blob"];
  /** The bytes that it has in the store; 0: it is not here. */
  readonly size: number;
  /** Of an image. */
  readonly platform: Platform;
  /** The digest of the image of which it says something: where from, or what is in it. */
  readonly about?: string;
  /** Of an image that somebody used here: its id, and its size unpacked. */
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

/** What `docker commit` makes of a container. */
export interface CommitOptions {
  readonly containerId: string;
  /** The image that the container was made of. */
  readonly imageId: string;
  readonly reference?: string;
  readonly config: ImageConfig;
  readonly comment?: string;
  readonly author?: string;
  /** The command whose result the layer is. */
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

/** Images that lie somewhere else, document by document: at a registry, with the client of a build. */
export interface BlobSource {
  /** Its bytes have the digest that was asked for. */
  manifest(digest: string): Promise<{ readonly bytes: Buffer; readonly digest: string; readonly mediaType: string }>;
  /** Whoever reads checks the digest. */
  blob(digest: string, size: number, download?: BlobDownload): AsyncIterable<Uint8Array>;
}

export interface BlobDownload {
  readonly signal?: AbortSignal;
  /** Called before the download waits to retry. */
  readonly onRetry?: (delayMs: number) => void;
}

/** A place where images can be put. */
export interface BlobSink {
  has(digest: string): Promise<boolean>;
  /** `open` gives the bytes anew for each attempt. */
  putBlob(blob: Layer["blob"], open: () => Readable): Promise<void>;
  /** Comes after all that it names; the last one is what the whole is called by. */
  putManifest(manifest: Layer["blob"], bytes: Buffer, last: boolean): Promise<void>;
}

export interface ImageRemoval {
  readonly force?: boolean;
  /** A container that uses the image, and one that runs with it. */
  readonly inUse: (imageId: string) => string | undefined;
  readonly runs?: (imageId: string) => string | undefined;
}

export type RemovedPart = { Untagged: string } | { Deleted: string };

export interface PrunedImage {
  readonly image: Image;
  readonly parts: readonly RemovedPart[];
  /** Of the layers that no other image has. */
  readonly bytes: number;
}

export interface ImageStore {
  list(): Promise<Image[]>;
  /**
   * By reference (normalised here: "alpine" = "docker.io/library/alpine:latest"), id or id prefix. `platform`: this one of an
   * image that is there for several; the usual one where there is none for it.
   */
  find(nameOrId: string, platform?: Platform): Promise<Image | undefined>;
  /** Whether an image is here when a removal that is under way has ended. Later ones ask who uses it after this. */
  remains(id: string): Promise<boolean>;
  /** For who asks about many. Empty for an image that is here for one platform only. */
  members(): (image: Image) => Promise<IndexMember[]>;
  /** What an image's index attests of its manifest for this platform, or of the usual one. */
  attestations(nameOrId: string, platform?: Platform): Promise<AttestationStatement[]>;
  /** One look at the images for who asks about many. */
  finder(): Promise<(nameOrId: string) => Image | undefined>;
  /** A repository that is named without tag or digest gives way to all its tags, where it has any. */
  withAllTags(references: readonly string[]): Promise<string[]>;
  /**
   * Reads a docker or OCI archive. Gives the references (or ids where untagged) loaded. `platforms`: these of an image
   * that is there for several, and no other.
   */
  load(archive: Readable, onProgress?: (p: Progress) => void, platforms?: readonly Platform[]): Promise<string[]>;
  /** A root file system tarball becomes a one-layer image. Gives its id. */
  importTar(
    tar: Readable,
    options: { reference?: string; config?: ImageConfig; comment?: string; platform?: Platform },
  ): Promise<string>;
  /**
   * `names`: those that the archive gives to each, in place of the ones by which they were asked for. `platforms`: only
   * these of images that are there for several.
   */
  save(
    references: string[],
    out: Writable,
    options?: { readonly names?: readonly string[]; readonly platforms?: readonly Platform[] },
  ): Promise<void>;
  tag(nameOrId: string, reference: string): Promise<void>;
  /** Gives Docker's list of what was untagged and deleted. Throws conflict when in use and not forced. */
  remove(nameOrId: string, options: ImageRemoval): Promise<RemovedPart[]>;
  /** Removes these images with all their names. Each is asked about when its turn has come. */
  prune(isUnwanted: (image: Image) => boolean): Promise<PrunedImage[]>;
  /** `patient` (default): a registry that is away for seconds is asked again. */
  pull(
    reference: string,
    options: {
      auth?: RegistryAuth;
      platform?: string;
      onProgress?: (p: Progress) => void;
      patient?: boolean;
      /** The name stays with the image that has it. */
      unnamed?: boolean;
      signal?: AbortSignal;
    },
  ): Promise<string>;
  /** Keeps an image that lies elsewhere, without a name. Gives its id. */
  take(source: BlobSource, digest: string, options: { platform?: string; signal?: AbortSignal }): Promise<string>;
  /** What a registry has under a name, to be read piece by piece; `top`: the digest of it. */
  source(
    reference: string,
    options: { auth?: RegistryAuth; signal?: AbortSignal },
  ): Promise<{ source: BlobSource; top: string }>;
  /** A name at a registry, to be written piece by piece. */
  sink(reference: string, options: { auth?: RegistryAuth; signal?: AbortSignal }): Promise<BlobSink>;
  /** All tags that the registry has of a repository. */
  tags(repository: string, options: { auth?: RegistryAuth; signal?: AbortSignal }): Promise<string[]>;
  /** What the registry says of an image, without pulling it. */
  distribution(reference: string, options: { auth?: RegistryAuth; signal?: AbortSignal }): Promise<Distribution>;
  /** Pushes a tagged name that is here, with all platforms of its image or the one that is named. */
  push(
    reference: string,
    options: { auth?: RegistryAuth; onProgress?: (p: Progress) => void; signal?: AbortSignal; platform?: Platform },
  ): Promise<PushedTag>;
  /** Gives the id of the new image. */
  commit(options: CommitOptions): Promise<string>;
  /** Tries credentials. Throws unauthorized. */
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
  /** The name of them all together; "" for none. */
  readonly chain: string;
  /** The digest of its manifest. */
  readonly manifest: string;
}

/** A layer that is written into. */
export interface OpenLayer {
  readonly key: string;
  readonly parent: string;
  /** Where its own files are, on this host. Nobody but its owner writes there, and nobody while it is mounted. */
  readonly upper: string;
  /** Directories of the layers below, topmost first. */
  readonly lower: readonly string[];
}

export interface CommittedLayer {
  /** Undefined where nothing was written: the chain is the parent's. */
  readonly layer: Layer | undefined;
  readonly chain: string;
  /** Bytes on the disk. */
  readonly size: number;
}

/** One image of an index, or something else that is said of one. */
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

/** What is made in the course of one job. What nothing keeps when it ends is taken away. */
export interface LayerWork {
  /** An image to build on. Its layers stay as long as the job goes on, also where it is removed. */
  base(imageId: string): Promise<BaseImage>;
  /** Holds a chain, and the blob of a layer, as long as the job goes on. */
  use(chain: string, layer?: Layer): Promise<void>;
  /** `key` may be the id of a container that is to write into it. */
  open(parent: string, key?: string): Promise<OpenLayer>;
  discard(layer: OpenLayer): Promise<void>;
  /** `below`: diff ids of the layers that it stands on, lowest first. */
  commit(layer: OpenLayer, below: readonly string[]): Promise<CommittedLayer>;
  image(parts: ImageParts): Promise<{ id: string; manifest: Layer["blob"] }>;
  /** An image that is nowhere yet but in this job, to be a part of an index. */
  member(parts: Omit<ImageParts, "names">): Promise<Layer["blob"]>;
  /** A document that refers to others of this job. */
  document(mediaType: string, bytes: Uint8Array, refersTo?: readonly string[]): Promise<Layer["blob"]>;
  /** A layer that lies elsewhere, on those that are here. */
  take(source: BlobSource, layer: Layer, below: readonly string[]): Promise<void>;
  /** An index of this job, with all that it names. */
  send(index: Layer["blob"], sink: BlobSink): Promise<void>;
  /** An index, by itself. */
  list(entries: readonly IndexEntry[], annotations?: Readonly<Record<string, string>>): Promise<Layer["blob"]>;
  /** The image for several platforms; `main` is the one that is the image here. */
  index(
    main: Omit<ImageParts, "names">,
    entries: readonly IndexEntry[],
    annotations?: Readonly<Record<string, string>>,
  ): Promise<{ id: string; index: Layer["blob"] }>;
}

/** Layers by themselves, for who makes images step by step. */
export interface Layers {
  work<T>(job: (work: LayerWork) => Promise<T>): Promise<T>;
  has(chain: string): Promise<boolean>;
  /** Directories of a chain's layers, topmost first. Never written into. */
  directories(chain: string): Promise<readonly string[]>;
  /** Keeps a chain, and the blob of its topmost layer, under an id of the caller's until `release`. */
  keep(id: string, chain: string, layer: Layer | undefined): Promise<void>;
  release(id: string): Promise<void>;
  /** The ids under which something is kept. */
  kept(): Promise<string[]>;
  /** Takes away what nothing keeps, now. */
  collect(): Promise<void>;
}

export interface Mount {
  readonly type: "bind" | "tmpfs" | "volume";
  readonly source: string;
  readonly target: string;
  readonly readonly: boolean;
  /** A read-only mount covers what is mounted below it too; "tried": where kernel and OCI runtime can. */
  readonly readonlyBelow?: "always" | "tried";
  readonly options: string[];
}

/** All that is needed to run a container; the engine has resolved images, names, volumes and networks. */
/** What a container is before anything of it runs. */
export interface RootfsSpec {
  readonly id: string;
  readonly imageId: string;
  /** The chain of layers that it stands on, in place of its image's. */
  readonly chain?: string;
  /** Images whose layers must stay as long as the container is there, whatever becomes of their names. */
  readonly mountedImages?: readonly string[];
}

export interface ContainerSpec extends RootfsSpec {
  /** Name of its OCI runtime; absent for the default. */
  readonly ociRuntime?: string;
  readonly hostname: string;
  readonly domainname?: string;
  readonly args: string[];
  /** Over PATH, HOSTNAME and a terminal's TERM; a name without "=" takes one of these away. */
  readonly env: string[];
  readonly cwd: string;
  /** "user[:group]" by name or number, resolved inside the container's own /etc/passwd. */
  readonly user: string;
  readonly groups?: string[];
  readonly tty: boolean;
  readonly size?: TerminalSize | undefined;
  readonly openStdin: boolean;
  readonly labels: Record<string, string>;
  /** Absent: the host's network namespace. */
  readonly netnsPath?: string;
  /** Files the engine wrote for it: bind-mounted over /etc/hosts, /etc/hostname, /etc/resolv.conf. */
  readonly etc?: { hosts: string; hostname: string; resolvConf: string };
  readonly mounts: Mount[];
  readonly readonlyRootfs?: boolean;
  readonly privileged?: boolean;
  readonly capAdd?: string[];
  readonly capDrop?: string[];
  readonly noNewPrivileges?: boolean;
  readonly seccompUnconfined?: boolean;
  /** Holds for a privileged container, too. */
  readonly seccompProfile?: string;
  /** Whether /sys/fs/cgroup can be written to. Absent: where it is privileged. */
  readonly writableCgroups?: boolean | undefined;
  /** "unconfined" or the name of one that the kernel has; absent or "docker-default": the engine's own. */
  readonly apparmorProfile?: string;
  /** In place of the paths that are hidden, or cannot be written, by default. */
  readonly maskedPaths?: string[];
  readonly readonlyPaths?: string[];
  /** Absent: a namespace of its own on cgroup v2, the host's on v1 and for privileged ones. */
  readonly cgroupnsMode?: "private" | "host";
  readonly annotations?: Record<string, string>;
  readonly sysctls?: Record<string, string>;
  readonly ulimits?: { name: string; soft: number; hard: number }[];
  readonly devices?: { pathOnHost: string; pathInContainer: string; permissions: string }[];
  readonly deviceCgroupRules?: string[];
  readonly resources?: Resources;
  readonly pidMode?: "private" | "host" | { containerPid: number };
  /** "shareable": others may join. Joining takes the namespace of a process and the /dev/shm of its container. */
  readonly ipcMode?: "private" | "shareable" | "host" | "none" | { containerPid: number; containerId: string };
  readonly utsMode?: "private" | "host";
  readonly shmSize?: number;
  readonly oomScoreAdj?: number;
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

/** What a process says; with a TTY everything is "stdout". */
export interface OutputChunk {
  readonly stream: "stdout" | "stderr";
  readonly data: Buffer;
  /** Milliseconds since the epoch. */
  readonly at: number;
}

/** The live stdio of a process: outputs are events, input is a writable that may be absent. */
export interface ProcessIo {
  /**
   * Adds a listener; the returned function removes it. Output is held back until the first one is there, however long that
   * takes: who starts a process listens to it, or says that nobody will.
   */
  onOutput(listener: (chunk: OutputChunk) => void): () => void;
  /** Nobody wants the output: it is read and dropped, so that the process does not wait. */
  discard(): void;
  /** Resolves when all output of the process has been seen. */
  readonly drained: Promise<void>;
  readonly stdin: Writable | undefined;
  /** Closes stdin of the process (end of file). */
  closeStdin(): Promise<void>;
  /** Stops and resumes reading the output: a process whose pipe is full waits, as it would for a slow terminal. */
  pause?(): void;
  resume?(): void;
}

export interface StartedProcess {
  readonly pid: number;
  readonly io: ProcessIo;
  readonly exit: Promise<ExitStatus>;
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
}

/** What a terminal has from its beginning: programs ask before any resize can arrive. */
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
  /** It runs, held still. */
  readonly paused: boolean;
  /** Its shim does not answer: whether it runs cannot be told now. */
  readonly silent: boolean;
  /** Whether there is a task, in whatever state: one that runs, or one that was never started or not cleared away. */
  readonly task: boolean;
  /** 0 unless it runs. */
  readonly pid: number;
}

/** One containerd, supervised or pointed at. */
export interface AppArmorState {
  /** Whether the kernel holds containers to profiles. */
  readonly enabled: boolean;
  /** The one of containers that name none; "" where there is none, and `missing` says why. */
  readonly profile: string;
  readonly missing: string;
}

export interface Runtime extends AsyncDisposable {
  readonly images: ImageStore;
  readonly layers: Layers;
  /** What is installed, the default first. */
  readonly ociRuntimes: readonly OciRuntime[];
  readonly appArmor: AppArmorState;
  readonly cgroupDriver: CgroupDriver;
  version(): Promise<RuntimeVersion>;
  /** Prepares the root file system, once the disk has done `after`; nothing runs yet. Whoever needs it waits for it. Idempotent per id. */
  create(spec: RootfsSpec, after?: Promise<void>): Promise<void>;
  /** Creates and starts the process. Throws with runc's message and leaves nothing half-started. */
  start(spec: ContainerSpec): Promise<StartedProcess>;
  /**
   * The process of a container that outlived the daemon. One that ended while no daemon was there is given with
   * `exit` settled. Undefined when there is none. Throws `unavailable` when that cannot be told now.
   */
  adopt(id: string): Promise<StartedProcess | undefined>;
  /** An `exec` may be about to come: what it would wait for is begun. Nothing depends on it. */
  expectExec(): void;
  exec(id: string, spec: ExecSpec): Promise<StartedProcess>;
  kill(id: string, signal: number, options?: { all?: boolean; execId?: string }): Promise<void>;
  resize(id: string, width: number, height: number, execId?: string): Promise<void>;
  pause(id: string): Promise<void>;
  unpause(id: string): Promise<void>;
  /** `former`: the limits that it had, whose rules for devices are removed unless `resources` has them too. */
  update(id: string, resources: Resources, former?: Resources): Promise<void>;
  stats(id: string): Promise<ProcessStats>;
  pids(id: string): Promise<number[]>;
  /** Removes task, container and writable layer. Unknown ids are no error. */
  remove(id: string): Promise<void>;
  /** All containers known to containerd, running or not: what to adopt or sweep at start. */
  list(): Promise<ListedContainer[]>;
  /** Where others use the same containerd: which image each container there was made from, ours among them. */
  madeFrom(): Promise<{ readonly id: string; readonly imageId: string }[]>;
  /** Kills and deletes whatever task of a container is left; the container stays. */
  end(id: string): Promise<void>;
  /** To be called when all that goes on was adopted: what no container of this daemon has is ended soon. */
  sweep(): void;
  /** Mounts the files of one of a container's `mountedImages` at `place`, read-only. */
  mountImage(id: string, imageId: string, place: string): Promise<void>;
  /**
   * Runs `fn` with the container's root file system at a path (mounted if it is not running). `running`: as its process sees
   * it, with all that is mounted there, or not at all; that stays so if the process ends meanwhile.
   */
  withRootfs<T>(id: string, fn: (path: string) => Promise<T>, options?: { running?: boolean }): Promise<T>;
  /** Runs `fn` with a read-only view of the container's own files: of its layers, never of what is mounted in it. */
  withLayers<T>(id: string, fn: (path: string) => Promise<T>): Promise<T>;
  /** The numbers of "user[:group]" by the container's own /etc/passwd and /etc/group. */
  userOf(id: string, user: string): Promise<{ uid: number; gid: number }>;
  /** What the container changed on its root file system. */
  changes(id: string): Promise<FileChange[]>;
  /** Bytes of the writable layer. */
  writableSize(id: string): Promise<number>;
}

/** How much is done with registries at a time. A reload changes it: it is read when it is needed. */
export interface Transfers {
  /** Layers, over all pulls and all pushes. */
  readonly downloads: number;
  readonly uploads: number;
  /** How often the download of a layer that breaks off is taken up. */
  readonly attempts: number;
}

export interface RuntimeOptions {
  /** State that survives: containerd's root. */
  readonly root: string;
  /** Run-time state: sockets, fifos. */
  readonly run: string;
  /** Use this containerd instead of an own one. */
  readonly address?: string;
  /** containerd namespace, default "skein". */
  readonly namespace?: string;
  /** Who makes containers' cgroups, default "cgroupfs": the OCI runtime. */
  readonly cgroupDriver?: CgroupDriver;
  /** Parent cgroup of all containers, default "/skein". */
  readonly cgroupParent?: string;
  /** Name of the OCI runtime of containers that name none. */
  readonly defaultRuntime?: string;
  /** In place of those that are found by their names; the default first. May change. */
  readonly ociRuntimes?: readonly OciRuntime[];
  /** In place of the docker-init or tini that is installed. */
  readonly initPath?: string;
  readonly registries?: import("./registry/registry-config.ts").RegistryRules;
  readonly transfers?: Transfers;
  readonly signal?: AbortSignal;
}

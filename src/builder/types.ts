/**
 * Public interface of the build module. One builder serves two protocols, the classic `POST /build` and BuildKit's.
 * Each protocol converts client requests to a `BuildRequest` and build events to its own output. The builder implements
 * Dockerfile semantics, the cache and image creation.
 */
import type { Duplex, Readable } from "node:stream";
import type { Platform } from "../base/platform.ts";
import type { BaseImage, BlobSink, BlobSource, RegistryAuth } from "../runtime/types.ts";
import type { DockerfileFinding } from "./dockerfile/check.ts";
import type { Raw } from "../runtime/paths/byte-paths.ts";

export interface ContextCopies {
  /** Singleflight: concurrent callers with the same `same` key get the same tree. */
  share(same: string, make: () => Promise<FileTree>): Promise<FileTree>;
  /** Acquires a directory exclusively, with the content last stored under this name. */
  take(name: string): AsyncDisposable & { readonly dir: string };
}

export interface Builder extends AsyncDisposable {
  /**
   * Resolves when all outputs are ready. Rejects with a `SkeinError` that has Docker's message, or with `BuildFailure`
   * for a failed step. Aborting `signal` stops running steps and leaves only the cache of finished ones.
   */
  build(request: BuildRequest, onEvent: (event: BuildEvent) => void): Promise<BuildResult>;
  readonly cache: BuildCache;
  /** The cache of client directories, for use by the protocols. */
  readonly mirrors: ContextCopies;
  /** `docker build --check`: lints without building. Rejects if the Dockerfile cannot be read. */
  check(request: BuildRequest, onEvent: (event: BuildEvent) => void): Promise<CheckReport>;
  /** `--call=outline`: the arguments, secrets and SSH agents that the target uses. */
  outline(request: BuildRequest, onEvent: (event: BuildEvent) => void): Promise<BuildOutline>;
  /** `--call=targets`: every stage. */
  targets(request: BuildRequest, onEvent: (event: BuildEvent) => void): Promise<readonly BuildTarget[]>;
}

export interface CheckReport {
  readonly findings: readonly DockerfileFinding[];
  /** The error that a build would fail with. `line` is 0 if it has no location. */
  readonly error?: { readonly message: string; readonly line: number };
}

/** Line numbers are 1-based. Absent texts are "". */
export interface BuildTarget {
  readonly name: string;
  readonly description: string;
  readonly base: string;
  readonly platform: string;
  readonly line: number;
  /** Whether this is the default target. */
  readonly last: boolean;
}

export interface BuildOutline {
  readonly name: string;
  readonly description: string;
  readonly args: readonly OutlineArgument[];
  readonly secrets: readonly OutlineMount[];
  /** Forwarded by `--ssh`. */
  readonly agents: readonly OutlineMount[];
}

export interface OutlineArgument {
  readonly name: string;
  readonly value: string;
  readonly description: string;
  readonly line: number;
}

export interface OutlineMount {
  readonly name: string;
  readonly required: boolean;
  readonly line: number;
}

/** A tree of files that a client has. */
export interface Files {
  /**
   * Reads a single file, such as the Dockerfile or its .dockerignore. Returns undefined if it is missing, and throws
   * `invalid` if it exceeds `limit` bytes. Symbolic links are resolved within the tree.
   */
  read(path: string, options: { readonly limit: number; readonly signal: AbortSignal }): Promise<Buffer | undefined>;
  /**
   * Stores the tree below the engine's data root, without the paths in `exclude`. Called once per build, after `read`.
   */
  open(options: {
    /** The paths that the build uses, as COPY patterns; absent for all. Other paths may be omitted. */
    readonly only?: readonly string[];
    /** Lines of .dockerignore. */
    readonly exclude: readonly string[];
    readonly signal: AbortSignal;
    /** Bytes received so far. */
    readonly onProgress: (bytes: number) => void;
  }): Promise<FileTree>;
}

/**
 * A context on disk. Its files are hard-linked into images, so their content, owner, mode and timestamps must never be
 * modified, even later. Replace a file with `rename` instead. Disposing releases the directory.
 */
export interface FileTree extends AsyncDisposable {
  readonly dir: string;
  /** Returns the digest ("sha256:…") of a file's content, if it was computed while the file was written. */
  digestOf?(path: Raw): string | undefined;
}

/** Where files or a base image come from. `remote` is a URL of an archive, a Dockerfile or a git repository. */
export type Context =
  | { readonly kind: "files"; readonly files: Files }
  /** A tar, compressed or not, read once. */
  | { readonly kind: "archive"; readonly archive: Readable }
  | { readonly kind: "remote"; readonly url: string }
  | { readonly kind: "image"; readonly reference: string }
  /** An image that the client has, in an OCI layout. */
  | { readonly kind: "layout"; readonly digest: string; readonly source: BlobSource }
  /** The result of another build, one image per platform. */
  | { readonly kind: "built"; readonly images: readonly BuiltImage[] };

/** An image that need not be in the store. Its layers exist as long as its build retains them. */
export interface BuiltImage extends Omit<BaseImage, "manifest"> {
  readonly platform: Platform;
}

/** Resources that steps request from the client on demand. A method is absent if the protocol does not support it. */
export interface BuildClient {
  /** `host` as in references: "docker.io", "localhost:5000". */
  registryAuth?(host: string): Promise<RegistryAuth | undefined>;
  /** Returns undefined if the client has no secret with this ID. */
  secret?(id: string): Promise<Uint8Array | undefined>;
  /**
   * A new connection to the agent that the client forwards under `id` ("default"); undefined where it forwards none.
   */
  sshAgent?(id: string): Promise<Duplex | undefined>;
}

export type BuildOutput =
  /** An image in the engine's store, tagged with `names` ("app", "registry:5000/app:1"), which may be empty. */
  | { readonly kind: "image"; readonly names: readonly string[] }
  /** The result's files as an archive, in `BuildResult.files`. */
  | { readonly kind: "files" }
  /** The result's files in place, in `BuildResult.directory`. */
  | { readonly kind: "directory" }
  /**
   * The image in `docker save` format, which is also an OCI layout, in `BuildResult.archive`. It is not kept in the
   * store.
   */
  | { readonly kind: "archive"; readonly names: readonly string[] };

export type CacheSource =
  /** An image, or a cache that was exported under this reference. */
  | { readonly kind: "image"; readonly reference: string }
  | { readonly kind: "elsewhere"; readonly name: string; readonly digest: string; readonly source: BlobSource };

export interface CacheTarget {
  /** The display name. */
  readonly name: string;
  /** Export all stages instead of only the result's. */
  readonly allStages: boolean;
  /** An export failure does not fail the build. */
  readonly ignoreErrors: boolean;
  readonly open: () => Promise<BlobSink>;
}

/** `--provenance`: options for the provenance attestation. */
export interface Provenance {
  /** "min" leaves out build arguments, labels and the Dockerfile. */
  readonly mode: "min" | "max";
  /** The SLSA version. */
  readonly version: "v0.2" | "v1";
  /** The builder ID; "" if the client set none. */
  readonly builder: string;
  readonly reproducible: boolean;
  /** The request's frontend attributes. */
  readonly arguments: Readonly<Record<string, string>>;
  /** "source" and "revision" of the repository that the client builds from. */
  readonly vcs: Readonly<Record<string, string>>;
}

export interface BuildRequest {
  readonly context: Context;
  readonly dockerfile: {
    /** The Dockerfile's path in `files`, or in the context if `files` is absent. */
    readonly path: string;
    readonly files?: Files;
  };
  /** `--build-context NAME=…`: replaces stages and images of that name; "NAME::PLATFORM" on one platform. */
  readonly namedContexts?: ReadonlyMap<string, Context>;
  readonly client: BuildClient;
  /** The name or index of the stage to build; "" for the last stage. */
  readonly target: string;
  /** A value of `undefined` means that the client's variable was unset, so the Dockerfile's default applies. */
  readonly buildArgs: ReadonlyMap<string, string | undefined>;
  readonly labels: Readonly<Record<string, string>>;
  /** Platforms such as "linux/amd64"; empty for the host's. Several platforms produce an image index. */
  readonly platforms: readonly string[];
  /** Sources to import cache from. An unavailable source is reported and skipped. */
  readonly cacheFrom: readonly CacheSource[];
  /** Targets to export the cache to, in addition to the local cache. */
  readonly cacheTo?: readonly CacheTarget[];
  /** Store recipes (`cache/chain-keys.ts`) in the image, so that later builds can skip the stages it copied from. */
  readonly inlineCache?: boolean;
  /** Disables the cache for all stages, or for the named ones. */
  readonly noCache: boolean | readonly string[];
  /** Always resolve base images at their registries. */
  readonly pull: boolean;
  /** The default network of RUN steps: "", "default", "host", "none", a network name or "container:NAME". */
  readonly network: string;
  /** `--allow`: "network.host", "security.insecure". */
  readonly allow: readonly string[];
  /** Additional entries for /etc/hosts, each as "name:address". */
  readonly extraHosts: readonly string[];
  readonly limits: BuildLimits;
  readonly outputs: readonly BuildOutput[];
  /** Adds a provenance attestation to the image index. */
  readonly provenance?: Provenance;
  /** Report every instruction as a step, as the classic builder does, instead of only those that do work. */
  readonly everyStep?: boolean;
  /** RUN steps see `/.dockerenv` and `/etc/mtab`, as with the classic builder. */
  readonly hasInitFiles?: boolean;
  /** Base images are pulled into the image store with their tags, as by the classic builder, not into the cache. */
  readonly tagsBases?: boolean;
  /** Backpressure hook, called after command output. The command blocks until the returned promise resolves. */
  readonly drained?: () => Promise<void> | undefined;
  /** The layers of `BuildResult.built` are retained until this settles, also without an image that has them. */
  readonly retainUntil?: Promise<unknown>;
  readonly signal: AbortSignal;
}

/** Resource limits for RUN steps. */
export interface BuildLimits {
  readonly shmSize?: number;
  readonly ulimits?: readonly { name: string; soft: number; hard: number }[];
  readonly cgroupParent?: string;
  readonly memory?: number;
  readonly memorySwap?: number;
  readonly cpuShares?: number;
  readonly cpuPeriod?: number;
  readonly cpuQuota?: number;
  readonly cpusetCpus?: string;
  readonly cpusetMems?: string;
}

/** One step, which BuildKit calls a vertex. */
export interface BuildStep {
  /** "sha256:…": the same for the same step of the same build. */
  readonly id: string;
  /** As BuildKit shows it: "[build 2/5] RUN make", "[internal] load build context". */
  readonly name: string;
  /** IDs of the steps that it depends on. */
  readonly inputs: readonly string[];
  /** For an instruction: its 1-based position among all instructions that are built, and its text on one line. */
  readonly instruction?: { readonly index: number; readonly total: number; readonly text: string };
}

/** Times are milliseconds since the epoch. */
export type BuildEvent =
  /** Announces steps before any other event about them. A Dockerfile's steps are announced together. */
  | { readonly kind: "steps"; readonly steps: readonly BuildStep[] }
  | { readonly kind: "started"; readonly step: string; readonly at: number }
  | {
      readonly kind: "ended";
      readonly step: string;
      readonly at: number;
      /** The result came from the cache. */
      readonly cached: boolean;
      readonly error?: string;
      /** ID of the image that FROM resolved to. */
      readonly image?: string;
      /** ID of the container that ran a RUN step. */
      readonly container?: string;
    }
  | { readonly kind: "container"; readonly step: string; readonly id: string }
  | {
      readonly kind: "output";
      readonly step: string;
      readonly stream: "stdout" | "stderr";
      readonly data: Uint8Array;
      readonly at: number;
    }
  /** Progress of a transfer, such as a layer or the context. `id` is unique within its step. */
  | {
      readonly kind: "progress";
      readonly step: string;
      readonly id: string;
      /** "transferring context", "extracting" … */
      readonly action: string;
      readonly current: number;
      /** 0 if unknown. */
      readonly total: number;
      readonly startedAt: number;
      readonly endedAt?: number;
    }
  | {
      readonly kind: "warning";
      readonly step?: string;
      readonly text: string;
      readonly detail: readonly string[];
      readonly url?: string;
      /** The 1-based Dockerfile line. */
      readonly line?: number;
    };

export interface BuildResult {
  /** The image of each platform, for other builds that use this result as a context. */
  readonly built: readonly BuiltImage[];
  /** The descriptor of the last exported cache. */
  readonly cache?: { readonly mediaType: string; readonly digest: string; readonly size: number };
  /** Set if an output is an image. */
  readonly image?: {
    /** The digest of its configuration. */
    readonly id: string;
    readonly manifest: { readonly mediaType: string; readonly digest: string; readonly size: number };
    /** Full names. */
    readonly names: readonly string[];
  };
  /** An archive of the result's files, if requested. The caller must read or destroy it, once. */
  readonly files?: Readable;
  /** The image archive, if requested. The caller must read or destroy it, once. */
  readonly archive?: Readable;
  /** The result's files, readable until disposed, with one subdirectory per platform, such as "linux_amd64". */
  readonly directory?: Disposable & { readonly path: string };
}

/** The cache entry of one step or one `--mount=type=cache`. */
export interface CacheRecord {
  readonly id: string;
  readonly parents: readonly string[];
  readonly kind: "regular" | "exec.cachemount" | "source.local" | "source.git.checkout";
  readonly description: string;
  readonly size: number;
  /** Milliseconds since the epoch. */
  readonly createdAt: number;
  readonly lastUsedAt: number;
  readonly usageCount: number;
  /** A build uses it now. */
  readonly inUse: boolean;
  /** An image also uses the layer, so pruning the record frees no space. */
  readonly shared: boolean;
}

/** Limits for automatic garbage collection. Unset values have Docker's defaults. */
export interface CacheLimits extends Pick<PruneOptions, "keepBytes" | "maxUsedBytes" | "minFreeBytes"> {
  /** False disables automatic garbage collection. */
  readonly cleared: boolean;
}

export interface PruneOptions {
  /** Also prune the records whose layers an image uses. */
  readonly all: boolean;
  /** Docker's filters: until, id, parent, type, description, inuse, shared, private; unknown ones are refused. */
  readonly filters: ReadonlyMap<string, readonly string[]>;
  /**
   * Records are pruned in LRU order until at most `maxUsedBytes` remain and `minFreeBytes` of the disk are free, but
   * never below `keepBytes`. If none is set, everything is pruned. 0 means unset.
   */
  readonly keepBytes?: number;
  readonly maxUsedBytes?: number;
  readonly minFreeBytes?: number;
}

export interface BuildCache {
  list(): Promise<readonly CacheRecord[]>;
  /** Returns the removed records. Records in use are not removed. */
  prune(options: PruneOptions): Promise<readonly CacheRecord[]>;
}

/**
 * The door of the build room: one builder behind two protocols, the classic `POST /build` and BuildKit's own. A protocol
 * turns what its client says into a `BuildRequest` and what the builder tells into its own lines; what a Dockerfile means,
 * the cache and the images are here.
 */
import type { Duplex, Readable } from "node:stream";
import type { Platform } from "../base/platform.ts";
import type { BaseImage, BlobSink, BlobSource, RegistryAuth } from "../runtime/types.ts";
import type { DockerfileFinding } from "./dockerfile/check.ts";

export interface ContextCopies {
  /** `same`: what the files depend on; those who say the same meanwhile get the same tree. */
  share(same: string, make: () => Promise<FileTree>): Promise<FileTree>;
  /** A directory that nobody else uses, with what was there under this name before. */
  take(name: string): AsyncDisposable & { readonly dir: string };
}

export interface Builder extends AsyncDisposable {
  /**
   * Resolves when all outputs are there. Rejects with a `SkeinError` in Docker's words; `BuildFailure` for a step that
   * failed. When `signal` aborts, what runs is ended and nothing stays but the cache of steps that were done.
   */
  build(request: BuildRequest, onEvent: (event: BuildEvent) => void): Promise<BuildResult>;
  readonly cache: BuildCache;
  /** The part of the cache in which a protocol keeps its clients' directories. */
  readonly mirrors: ContextCopies;
  /** `docker build --check`: looks, and builds nothing. Rejects where the Dockerfile cannot be read at all. */
  check(request: BuildRequest, onEvent: (event: BuildEvent) => void): Promise<CheckReport>;
  /** `--call=outline`: what the target takes from whoever builds it. */
  outline(request: BuildRequest, onEvent: (event: BuildEvent) => void): Promise<BuildOutline>;
  /** `--call=targets`: every stage. */
  targets(request: BuildRequest, onEvent: (event: BuildEvent) => void): Promise<readonly BuildTarget[]>;
}

export interface CheckReport {
  readonly findings: readonly DockerfileFinding[];
  /** What a build would fail with; line 0 where it has none. */
  readonly error?: { readonly message: string; readonly line: number };
}

/** Lines are the Dockerfile's, from 1; texts are "" where there is none. */
export interface BuildTarget {
  readonly name: string;
  readonly description: string;
  readonly base: string;
  readonly platform: string;
  readonly line: number;
  /** It is built where no target is named. */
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
   * One file by itself: the Dockerfile, its .dockerignore. Undefined where there is none; throws `invalid` for one of more
   * than `limit` bytes. Links of the tree are followed inside it.
   */
  read(path: string, options: { readonly limit: number; readonly signal: AbortSignal }): Promise<Buffer | undefined>;
  /**
   * The tree on this host's disk, below the engine's data root, without what `exclude` names. Asked for once per build, after
   * `read`.
   */
  open(options: {
    /** Paths (patterns as in COPY) that the build uses; absent for all. Others need not be there. */
    readonly only?: readonly string[];
    /** Lines of .dockerignore. */
    readonly exclude: readonly string[];
    readonly signal: AbortSignal;
    /** Bytes received so far. */
    readonly onProgress: (bytes: number) => void;
  }): Promise<FileTree>;
}

/**
 * Files are linked into images, not copied: nobody writes into one of these files, or changes its owner, mode or times, as
 * long as it lies here or after. A newer one takes the place of an older one by `rename`. Disposing of it gives the
 * directory back.
 */
export interface FileTree extends AsyncDisposable {
  readonly dir: string;
  /** The sha256 ("sha256:…") of a file's content, where whoever wrote it has it already. */
  digestOf?(path: string): string | undefined;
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

/** What only the client can give, asked for when a step needs it. Absent methods: the protocol has no such thing. */
export interface BuildClient {
  /** `host` as in references: "docker.io", "localhost:5000". */
  registryAuth?(host: string): Promise<RegistryAuth | undefined>;
  /** Undefined for an id that the client was not given. */
  secret?(id: string): Promise<Uint8Array | undefined>;
  /** A new connection to the agent that the client forwards under `id` ("default"); undefined where it forwards none. */
  sshAgent?(id: string): Promise<Duplex | undefined>;
}

export type BuildOutput =
  /** In the engine's own store, under `names` ("app", "registry:5000/app:1"); none for a dangling one. */
  | { readonly kind: "image"; readonly names: readonly string[] }
  /** The files of the result, to be taken by `BuildResult.files`. */
  | { readonly kind: "files" }
  /** The same where they lie, in `BuildResult.directory`. */
  | { readonly kind: "directory" }
  /** The image as `docker save` writes it, an OCI layout too, in `BuildResult.archive`. The store keeps none for it. */
  | { readonly kind: "archive"; readonly names: readonly string[] };

export type CacheSource =
  /** An image, or a cache that was put under its name. */
  | { readonly kind: "image"; readonly reference: string }
  | { readonly kind: "elsewhere"; readonly name: string; readonly digest: string; readonly source: BlobSource };

export interface CacheTarget {
  /** As it is shown. */
  readonly name: string;
  /** All stages, or the result's alone. */
  readonly whole: boolean;
  /** The build is good without it. */
  readonly ignoreErrors: boolean;
  readonly open: () => Promise<BlobSink>;
}

/** `--provenance`: what an image is to tell of its making. */
export interface Provenance {
  /** "min" leaves out build arguments, labels and the Dockerfile. */
  readonly mode: "min" | "max";
  /** Of SLSA. */
  readonly version: "v0.2" | "v1";
  /** "" where the client names none. */
  readonly builder: string;
  readonly reproducible: boolean;
  /** What the client asked for, in BuildKit's words. */
  readonly arguments: Readonly<Record<string, string>>;
  /** "source" and "revision" of the repository that the client builds from. */
  readonly vcs: Readonly<Record<string, string>>;
}

export interface BuildRequest {
  readonly context: Context;
  readonly dockerfile: {
    /** Path in `files`, or in the context where there are none. */
    readonly path: string;
    readonly files?: Files;
  };
  /** `--build-context NAME=…`: replaces stages and images of that name; "NAME::PLATFORM" on one platform. */
  readonly namedContexts?: ReadonlyMap<string, Context>;
  readonly client: BuildClient;
  /** "" for the last stage. A name or a number. */
  readonly target: string;
  /** `undefined`: the client's variable of that name was not set, and the Dockerfile's default counts. */
  readonly buildArgs: ReadonlyMap<string, string | undefined>;
  readonly labels: Readonly<Record<string, string>>;
  /** "linux/amd64"; none for this host's. Of several the image is an index. */
  readonly platforms: readonly string[];
  /** Whose steps may be taken over. One that cannot be had is told of and does no harm. */
  readonly cacheFrom: readonly CacheSource[];
  /** Where the steps of this build are put, beside this host's own cache. */
  readonly cacheTo?: readonly CacheTarget[];
  /** The image is meant as a cache: it also tells what spares a later build the stages that it copied from. */
  readonly inlineCache?: boolean;
  /** No step is taken from the cache: all, or those of the stages named here. */
  readonly noCache: boolean | readonly string[];
  /** Base images are asked for anew at their registries. */
  readonly pull: boolean;
  /** Of RUN steps that name none: "", "default", "host", "none", a network's name, "container:NAME". */
  readonly network: string;
  /** `--allow`: "network.host", "security.insecure". */
  readonly allow: readonly string[];
  /** "name:address". */
  readonly extraHosts: readonly string[];
  readonly limits: BuildLimits;
  readonly outputs: readonly BuildOutput[];
  /** Images get it beside them, in their index. */
  readonly provenance?: Provenance;
  /** Every instruction of the target's stages is told as a step, as the classic builder does; else those that do something. */
  readonly everyStep?: boolean;
  /** Asked after output of a command, which waits for what it gives: where a client is behind, until it has caught up. */
  readonly room?: () => Promise<void> | undefined;
  /** The layers of `BuildResult.built` are retained until this settles, also without an image that has them. */
  readonly retainUntil?: Promise<unknown>;
  readonly signal: AbortSignal;
}

/** What RUN steps may use. */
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

/** One step, in BuildKit's words a vertex. */
export interface BuildStep {
  /** "sha256:…": the same for the same step of the same build. */
  readonly id: string;
  /** As BuildKit shows it: "[build 2/5] RUN make", "[internal] load build context". */
  readonly name: string;
  /** Steps that it stands on. */
  readonly inputs: readonly string[];
  /** Of an instruction: its place among all of the stages that are built, from 1, and its text on one line. */
  readonly instruction?: { readonly index: number; readonly total: number; readonly text: string };
}

/** Times are milliseconds since the epoch. */
export type BuildEvent =
  /** Each step is told once, before all else of it; those of a Dockerfile all at once. */
  | { readonly kind: "steps"; readonly steps: readonly BuildStep[] }
  | { readonly kind: "started"; readonly step: string; readonly at: number }
  | {
      readonly kind: "ended";
      readonly step: string;
      readonly at: number;
      /** Its result was there already. */
      readonly cached: boolean;
      readonly error?: string;
      /** Id of the image that a FROM found. */
      readonly image?: string;
      /** Id of the container that a RUN had. */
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
  /** Something that is transferred: a layer, the context. `id` is unique in its step. */
  | {
      readonly kind: "progress";
      readonly step: string;
      readonly id: string;
      /** "transferring context", "extracting" … */
      readonly action: string;
      readonly current: number;
      /** 0 where nobody knows. */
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
      /** Of the Dockerfile, from 1. */
      readonly line?: number;
    };

export interface BuildResult {
  /** For builds that use this one as a context. */
  readonly built: readonly BuiltImage[];
  /** Of the last cache that was put elsewhere. */
  readonly cache?: { readonly mediaType: string; readonly digest: string; readonly size: number };
  /** Where an output is an image. */
  readonly image?: {
    /** The digest of its configuration. */
    readonly id: string;
    readonly manifest: { readonly mediaType: string; readonly digest: string; readonly size: number };
    /** Full names. */
    readonly names: readonly string[];
  };
  /** An archive of the result's files, where an output asked for them. To be read, or destroyed, once. */
  readonly files?: Readable;
  /** To be read, or destroyed, once. */
  readonly archive?: Readable;
  /** Where the result's files can be read until it is given back: a subdirectory for each platform, such as "linux_amd64". */
  readonly directory?: Disposable & { readonly path: string };
}

/** What the cache holds of one step, or one `--mount=type=cache`. */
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
  /** An image has it as well: pruning it frees nothing. */
  readonly shared: boolean;
}

/** How large the cache may grow by itself; what is not said is as with Docker's. */
export interface CacheLimits extends Pick<PruneOptions, "keepBytes" | "maxUsedBytes" | "minFreeBytes"> {
  /** False: nothing goes that is not pruned by hand. */
  readonly cleared: boolean;
}

export interface PruneOptions {
  /** Also what images and frequent builds would find useful. */
  readonly all: boolean;
  /** Docker's filters: until, id, parent, type, description, inuse, shared, private; unknown ones are refused. */
  readonly filters: ReadonlyMap<string, readonly string[]>;
  /**
   * How much goes, the least recently used first: until no more than `maxUsedBytes` are left and `minFreeBytes` of the disk are
   * free, but never below `keepBytes`. With none of them all goes; 0 is none.
   */
  readonly keepBytes?: number;
  readonly maxUsedBytes?: number;
  readonly minFreeBytes?: number;
}

export interface BuildCache {
  list(): Promise<readonly CacheRecord[]>;
  /** Gives what was removed. What a build uses stays. */
  prune(options: PruneOptions): Promise<readonly CacheRecord[]>;
}

/** The interfaces through which a running step reaches the host and the rest of its build. */
import type { KeyedMutex } from "../../base/async.ts";
import type { Logger } from "../../base/log.ts";
import type { Engine } from "../../engine/types.ts";
import type { LayerWork } from "../../runtime/types.ts";
import type { Tree } from "../../runtime/paths/tree.ts";
import type { ResolvedSources } from "../cache/resolved-sources.ts";
import type { Origin } from "../plan/types.ts";
import type { BuildEvent, BuildRequest } from "../types.ts";
import type { Raw } from "../../runtime/paths/byte-paths.ts";

export interface BuildHost {
  readonly engine: Engine;
  readonly log: Logger;
  readonly paths: {
    /** A persistent directory on the same file system as the images. */
    readonly root: string;
    /** A directory on a tmpfs, for secrets. */
    readonly run: string;
  };
  /** Locks by cache key, so that a step needed by two builds runs once. */
  readonly locks: KeyedMutex;
  readonly sources: ResolvedSources;
  now(): number;
}

export interface FileSource {
  readonly tree: Tree;
  /** The chain of an image or stage, or the name of a context. */
  readonly id: string;
  /** The digest of a file's content, where it is known without reading it. */
  known(path: Raw): string | undefined;
}

/** One build, as its steps see it. */
export interface BuildJob {
  readonly host: BuildHost;
  readonly request: BuildRequest;
  readonly work: LayerWork;
  readonly signal: AbortSignal;
  /** Cancels the remaining work after a step has failed. */
  readonly cancel: (reason: unknown) => void;
  readonly emit: (event: BuildEvent) => void;
  /** Resolves when the source is available. */
  readonly source: (origin: Origin) => Promise<FileSource>;
  /** Creates a temporary directory on the images' file system. It is removed when the build ends. */
  readonly directory: () => string;
}

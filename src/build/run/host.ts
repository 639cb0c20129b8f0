/** What steps need of the host they run on, and of the build that they belong to. */
import type { KeyedMutex } from "../../base/async.ts";
import type { Logger } from "../../base/log.ts";
import type { Engine } from "../../engine/types.ts";
import type { LayerWork } from "../../runtime/types.ts";
import type { Tree } from "../files/tree.ts";
import type { Origin } from "../plan/types.ts";
import type { BuildEvent, BuildRequest } from "../types.ts";

export interface BuildHost {
  readonly engine: Engine;
  readonly log: Logger;
  readonly paths: {
    /** Survives reboots; on the disk that images are on. */
    readonly root: string;
    /** On a tmpfs: secrets lie here. */
    readonly run: string;
  };
  /** One at a time for each key: what two builds want is made once. */
  readonly locks: KeyedMutex;
  now(): number;
}

export interface FileSource {
  readonly tree: Tree;
  /** The chain of an image or stage, or the name of a context. */
  readonly id: string;
  /** The digest of a file's content, where it is known without reading it. */
  known(path: string): string | undefined;
}

/** One build, as its steps see it. */
export interface BuildJob {
  readonly host: BuildHost;
  readonly request: BuildRequest;
  readonly work: LayerWork;
  readonly signal: AbortSignal;
  /** Ends what else goes on: one step has failed. */
  readonly cancel: (reason: unknown) => void;
  readonly tell: (event: BuildEvent) => void;
  /** Waits until it is there. */
  readonly source: (origin: Origin) => Promise<FileSource>;
  /** A new directory on the disk of the images, which goes with the build. */
  readonly directory: () => string;
}

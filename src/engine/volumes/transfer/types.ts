/** What the modules of this folder need from the engine. */
import type { Duplex } from "node:stream";
import type { Logger } from "../../../base/log.ts";
import type { Clock } from "../../../base/time/clock.ts";
import type { TransferStepRequest, VolumeSurvey } from "../../../swarm/volumes/transfers.ts";
import type { VolumeStore } from "../../store/volumes.ts";
import type { TransferJobs } from "./jobs.ts";
import type { Raw } from "../../../runtime/paths/byte-paths.ts";
import type { Stats } from "../../../runtime/paths/calls.ts";

export interface TransferHost {
  /** The directory of the volume store, with symlinks resolved. */
  readonly dir: string;
  readonly store: VolumeStore;
  readonly jobs: TransferJobs;
  readonly clock: Clock;
  readonly log: Logger;
  /** Empty outside a swarm. */
  nodeId(): string;
  /** The containers that mount a volume. One that is starting, or whose files are being copied, counts as running. */
  usersOf(volume: string): VolumeSurvey["users"];
  /** The running containers with a bind mount of this directory, or of something in it. */
  bindersOf(dir: string): readonly string[];
  /** Returns a filter that rejects the files in a directory that are only the mount points of containers. */
  exceptMountPoints?(directory: string): (path: Raw, file: Stats) => boolean;
  /** Opens a connection that leads to `receive` on the target. */
  connect(request: TransferStepRequest, targetNodeId: string, signal: AbortSignal): Promise<Duplex>;
}

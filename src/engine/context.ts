/** The state and dependencies that all parts of the engine share. */
import type { KeyedMutex } from "../base/async.ts";
import type { Clock } from "../base/time/clock.ts";
import type { Logger } from "../base/log.ts";
import type { NetworkController } from "../network/types.ts";
import type { Runtime } from "../runtime/types.ts";
import type { SwarmNode } from "../swarm/types.ts";
import type { ContainerStore } from "./store/containers.ts";
import type { ContainerDefaults } from "./defaults.ts";
import type { DiskPressure } from "./disk-pressure.ts";
import type { RetainedLogs } from "./logs/retained-logs.ts";
import type { PinnedDisks } from "./pinned-disks.ts";
import type { PluginHost } from "./plugins/host.ts";
import type { DeferredCleanup } from "./deferred-cleanup.ts";
import type { ActionCounters } from "./action-counters.ts";
import type { NetworkDirectory } from "./store/networks.ts";
import type { Events, SwarmNetworkSource } from "./types.ts";
import type { VolumeStore } from "./store/volumes.ts";
import type { PruneExemptions } from "./store/prune-exemptions.ts";

export interface EnginePaths {
  /** Survives reboots. */
  readonly root: string;
  /** Cleared by a reboot; on a tmpfs. */
  readonly run: string;
  readonly containers: string;
  readonly volumes: string;
  /** Docker's data directory, which is never written to. */
  readonly dockerRoot: string;
  /** Set if this engine has taken over from a Docker with this data directory. */
  readonly formerRoot?: string | undefined;
}

export interface ConnectedSwarm {
  readonly node: SwarmNode;
  readonly networks: SwarmNetworkSource;
}

export interface EngineContext {
  /** The `ID` of `docker info`. */
  readonly id: string;
  readonly runtime: Runtime;
  readonly network: NetworkController;
  readonly clock: Clock;
  readonly log: Logger;
  readonly events: Events;
  readonly paths: EnginePaths;
  readonly hostname: string;
  readonly defaults: ContainerDefaults;
  /** Counters for metrics. */
  readonly counters: ActionCounters;
  readonly registry: ContainerStore;
  /** Files whose removal failed and will be retried. */
  readonly leftovers: DeferredCleanup;
  /** Why the volumes or containers are not visible at Docker's paths after a takeover. */
  readonly unshownDockerPaths: readonly string[];
  /** The names of the changed settings that a reload could not apply. */
  readonly settingsAwaitingRestart: () => readonly string[];
  readonly retainedLogs: RetainedLogs;
  readonly diskPressure: DiskPressure;
  readonly pinnedDisks: PinnedDisks;
  readonly volumes: VolumeStore;
  readonly pruneExemptions: PruneExemptions;
  readonly plugins: PluginHost;
  readonly networks: NetworkDirectory;
  /** Serializes the changes of each container. */
  readonly locks: KeyedMutex;
  /** Aborted on host shutdown. From then on no container starts, and an exit does not count as a manual stop. */
  readonly ending: AbortController;
  /** Until this resolves, a swarm network cannot be distinguished from one that does not exist. */
  readonly swarmRestored: Promise<void>;
  swarm(): ConnectedSwarm | undefined;
}

/** What the takeover commands need from the swarm's state. Every operation can be repeated after an interruption. */

/** An obstacle or a warning of a check. */
export interface TakeoverFinding {
  /** `refuse` stops the command. `confirm` stops it unless the user accepts the consequence. */
  readonly verdict: "refuse" | "confirm" | "warn";
  /** What the finding is about, such as "service web". */
  readonly object: string;
  readonly problem: string;
  readonly remedy: string;
}

/** A host's place in a swarm, from the files that need no unlock key. */
export interface SwarmMembership {
  readonly nodeId: string;
  readonly role: "manager" | "worker";
  /** Whether the node's keys are encrypted, so that the other operations need the unlock key. */
  readonly locked: boolean;
}

export interface SwarmLocation {
  /** Docker's swarm directory, wherever it is now. */
  readonly dockerDir: string;
  /** Skein's swarm directory, wherever it is now. */
  readonly skeinDir: string;
  /** `SWMKEY-1-…`. It must never be written to disk. */
  readonly unlockKey?: string | undefined;
  /** `Swarm.NodeAddr` of `/info`. A node that joined without `--advertise-addr` stores no address of its own. */
  readonly nodeAddr: string;
}

export interface RunningTask {
  readonly id: string;
  /** Such as "web.1". */
  readonly name: string;
  readonly nodeId: string;
}

/** What a manager's store held when it was converted, for the comparison afterwards. Plain JSON without secrets. */
export interface SwarmSummary {
  /** Empty on a worker. */
  readonly readyNodes: readonly { readonly id: string; readonly hostname: string }[];
  /** The tasks that run on other nodes, all of which must keep running. Empty on a worker. */
  readonly tasks: readonly RunningTask[];
}

/** What only the host knows about its tasks. */
export interface LocalData {
  /** The ids of the tasks that run on this node. */
  readonly runningTasks: ReadonlySet<string>;
  /** Whether a volume or a host path holds data that other nodes lack. */
  readonly isOnThisHost: (source: string) => boolean;
  /** The volumes that hold the files of images' VOLUMEs, with the paths of those. */
  readonly heldImageVolumes?: ReadonlyMap<string, readonly string[]>;
}

export interface SwarmCheckOptions extends SwarmLocation {
  readonly local?: LocalData;
  /** Why this kernel cannot carry encrypted overlay networks, if it cannot. Called only if the swarm has one. */
  readonly whyNoEncryption?: () => Promise<string | undefined>;
}

export interface ReturnCheckOptions extends Omit<SwarmLocation, "dockerDir"> {
  readonly local?: LocalData;
}

export interface SwarmTakeover {
  /** Undefined if that Docker is in no swarm. */
  dockerMembership(dockerDir: string): SwarmMembership | undefined;
  /** Undefined if that Skein is in no swarm. */
  skeinMembership(skeinDir: string): SwarmMembership | undefined;
  /**
   * Writes nothing, and works while dockerd runs. A wrong key and a damaged log are findings. On a manager, the
   * findings include every task that Skein's control loops would touch.
   */
  checkTakeover(options: SwarmCheckOptions): Promise<TakeoverFinding[]>;
  /**
   * Writes Skein's node state from the stopped Docker's; skeind must not run. `state.json` comes last, and an
   * unfinished import is discarded and done again. A manager of a locked swarm starts locked: the caller unlocks it.
   */
  importSwarm(location: SwarmLocation): Promise<SwarmSummary>;
  /** Undoes `importSwarm`, finished or not. Only valid as long as skeind has not started on it. */
  discardImport(skeinDir: string): Promise<void>;
  /** Leaves the swarm unchanged, and works whether or not skeind runs. */
  checkReturn(options: ReturnCheckOptions): Promise<TakeoverFinding[]>;
  /**
   * Writes Docker's swarm directory from the stopped Skein's; neither engine may run. `dockerDir` appears atomically,
   * and if it exists, an earlier call has finished. The caller first renames Skein's directory, so that skeind cannot
   * start as this node. A manager of a locked swarm starts locked.
   */
  exportSwarm(location: SwarmLocation, dockerVersion: string): Promise<SwarmSummary>;
}

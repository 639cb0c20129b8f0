/** The API's documents for volume moves. The console shares them, so this file imports nothing. */

/** Why a move cannot be made. */
export interface MoveRefusal {
  readonly reason: string;
  /** Shell commands that remove the reason, in order. There may be none. */
  readonly commands: readonly string[];
}

/** What a move would do. It can be made if there are no refusals. */
export interface VolumeMovePlan {
  readonly service: string;
  readonly slot: number;
  /** Names of nodes. `from` is empty if the slot has no pin, and `to` if no node was named and none is suitable. */
  readonly from: string;
  readonly to: string;
  readonly toId: string;
  /** The volumes to move. Their sizes are absent if the source node could not be queried. */
  readonly volumes: readonly { readonly name: string; readonly bytes?: number; readonly files?: number }[];
  /** The free disk space on the target node. It is absent if that node could not be queried. */
  readonly freeBytes?: number;
  /** The slots that are stopped and started on the target, as "db.1". */
  readonly restarts: readonly string[];
  readonly refusals: readonly MoveRefusal[];
  readonly warnings: readonly string[];
  /**
   * The nested volumes that the move would empty, if any. Each also appears among the refusals or, with the option
   * `discardNested`, among the warnings.
   */
  readonly nestedVolumes?: readonly NestedVolumeView[];
}

export interface VolumeMoveView {
  readonly id: string;
  /** The service's name. It is empty for a move that managers found on the nodes after a restore from a backup. */
  readonly service: string;
  readonly slot: number;
  readonly from: string;
  readonly to: string;
  readonly volumes: readonly string[];
  /**
   * The tasks run while `preparing` and `copying`, and are down from `stopping` through `final` to `starting`. From
   * `starting` on, the data is on the target. `recovering`: restored managers are asking the target for the outcome.
   */
  readonly state:
    | "preparing"
    | "copying"
    | "stopping"
    | "final"
    | "starting"
    | "moved"
    | "aborting"
    | "aborted"
    | "recovering";
  /** The state is `moved` or `aborted`, and stays so. */
  readonly finished: boolean;
  readonly cancellable: boolean;
  /** The volumes' size when the move began. */
  readonly totalBytes: number;
  /** The number of the current or last copy pass, from 1. The next two fields are that pass's bytes and speed. */
  readonly pass: number;
  readonly bytes: number;
  readonly bytesPerSecond: number;
  /** The duration of the last copy pass while the tasks ran. The time to stop and start them is not included. */
  readonly expectedDowntimeMs?: number;
  readonly maxDowntimeMs: number;
  /** The time from the request to stop the tasks until all of them ran again. */
  readonly downtimeMs?: number;
  /** Why the move was aborted: "cancelled", or a failure. The data is still on the source. */
  readonly error?: string;
  /** Why a stopped task has not started again. */
  readonly startError?: string;
  /** RFC 3339. */
  readonly startedAt: string;
}

/** A slot that is pinned to a node. */
export interface PinnedSlotView {
  readonly service: string;
  readonly serviceId: string;
  readonly slot: number;
  readonly node: string;
  readonly nodeId: string;
  /** Names of volumes, and paths of bind mounts. */
  readonly sources: readonly string[];
}

/**
 * An anonymous volume that an image declares and that a task has written to. Its path is either below one of the task's
 * mounts, or above a pinned volume that has no files. Its files are therefore not in the mounted storage, and the next
 * task starts without them.
 */
export interface NestedVolumeView {
  /** The task's name, such as "db.1". */
  readonly task: string;
  /** The image's `VOLUME`. */
  readonly path: string;
  /** The mount that lacks its files: the name of a volume, or the source of a bind mount. */
  readonly parent: string;
  /** The anonymous volume's name. */
  readonly volume: string;
}

/** What `skein node drain --move-volumes` does with the data on a node. */
export interface DrainVolumes {
  /** The slots to move, which are all pinned. */
  readonly slots: readonly {
    readonly service: string;
    readonly serviceId: string;
    readonly slot: number;
    readonly pinned: boolean;
  }[];
  /** What cannot be moved. `data` has descriptions such as "volume cache". */
  readonly left: readonly { readonly task: string; readonly data: readonly string[]; readonly reason: string }[];
}

export interface RepinView {
  readonly node: string;
  /**
   * The pins that changed, including those of slots that share the data. Empty if the slot was already pinned there.
   */
  readonly repinned: readonly { readonly service: string; readonly slot: number; readonly source: string }[];
}

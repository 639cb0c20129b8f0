/** The responses of the console's own routes, shared with the page. */

export interface NodeResult<T> {
  readonly id: string;
  readonly name: string;
  /** The node is the connected engine. */
  readonly local: boolean;
  /** Either `value` or `error` is set. */
  readonly value?: T;
  readonly error?: string;
}

export interface AcrossNodes<T> {
  readonly nodes: readonly NodeResult<T>[];
  /** The number of nodes beyond the limit, which were not queried. */
  readonly left: number;
}

/** What uses a volume or an image on a node. */
export interface ResourceUsers {
  readonly services: readonly string[];
  /** Standalone containers. */
  readonly containers: readonly string[];
}

/** A volume on a node. Driver options are left out, because those of network file systems contain passwords. */
export interface ListedVolume extends ResourceUsers {
  readonly name: string;
  readonly driver: string;
  readonly stack: string;
  readonly created: number;
  /** The services whose spec mounts a volume of this name, on whichever node. */
  readonly mountedBy: readonly string[];
  /**
   * Set if a move or a restore has made the volume unusable. `movedTo` is set once its data has moved to another node.
   */
  readonly sealed?: { readonly reason: string; readonly movedTo?: string };
  /** In bytes; present only if it was requested and could be measured. */
  readonly size?: number;
}

export interface ListedOldCopy {
  readonly id: string;
  readonly volume: string;
  /** Empty unless the engine is a manager. */
  readonly node: string;
  readonly nodeId: string;
  readonly bytes: number;
  readonly movedAt: string;
  readonly movedTo: string;
  readonly path?: string;
}

export interface ListedOldCopies {
  readonly copies: readonly ListedOldCopy[];
  readonly unreachable: readonly { readonly node: string; readonly reason: string }[];
}

export interface NodeImage extends ResourceUsers {
  readonly id: string;
  /** Its tags, or else its digest references. */
  readonly names: readonly string[];
  readonly size: number;
  readonly created: number;
}

/** A secret or a config, without its data. */
export interface ListedSecret {
  readonly id: string;
  readonly name: string;
  readonly stack: string;
  readonly created: number;
  /** The services whose current spec refers to it. */
  readonly services: readonly string[];
  /** The services that need it only to roll back. */
  readonly rollbacks: readonly string[];
}

/** The names of the objects that removing a stack removes. */
export type StackContents = Readonly<Record<"services" | "secrets" | "configs" | "networks", readonly string[]>>;

/**
 * What deploying a stack file would change. `Plan` is the engine's dry run of an update, which the console only passes
 * on.
 */
export interface StackComparison<Plan = unknown> {
  readonly services: readonly {
    readonly name: string;
    /** Absent for a new service. Both specs have the defaults filled in. */
    readonly before?: unknown;
    readonly after: unknown;
    readonly changed: boolean;
    /**
     * The dry run. It may be present even if the spec is unchanged, because a job runs again and a rebuilt image rolls
     * out.
     */
    readonly plan?: Plan;
  }[];
  /** The networks that would be created. */
  readonly networks: readonly string[];
  /** The secrets and configs that would be created or get new content. */
  readonly contents: readonly { readonly kind: "secret" | "config"; readonly name: string; readonly isNew: boolean }[];
  /** Services of the stack that are not in the file. */
  readonly others: readonly string[];
  /** What the CLI printed about the file, such as the keys that it ignores. */
  readonly warnings: readonly string[];
}

export interface StackExport {
  readonly file: string;
  /** The settings that the file cannot express, and that deploying it would therefore change. */
  readonly omitted: readonly string[];
}

export interface NodeDevices {
  /** The devices that services may name in `skein.devices`. */
  readonly shared: readonly string[];
  /** Generic resources, as `KIND=VALUE`. */
  readonly reservable: readonly string[];
}

/** The responses of the console's own routes, shared with the page. */
import type { LockState, StackComparison } from "../base/stacks/types.ts";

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
  /** The services that need a volume of this name to run or roll back, on whichever node. */
  readonly neededBy: readonly string[];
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
  /** The services that need it to run or roll back. */
  readonly neededBy: readonly string[];
  /** Whether those services may be unable to pull it. */
  readonly isPinned: boolean;
  readonly size: number;
  readonly created: number;
}

/** The names of the objects that removing a stack removes. */
export type StackContents = Readonly<Record<"services" | "secrets" | "configs" | "networks", readonly string[]>>;

/** The preview of an uploaded stack file. */
export interface UploadPreview<Plan = unknown> extends StackComparison<Plan> {
  /** The variables that the file uses without a default, and that the upload does not set. */
  readonly unsetVariables: readonly string[];
}

/** A plan with a digest of each of its effects. Its request is applied only while it has no other effect. */
export type CheckedPlan<Plan> = Plan & { readonly effects: readonly string[] };

/** Nothing was changed if there is a `holder`, who is deploying the stack, or a new `preview`. */
export interface ApplyOutcome<Preview> extends LockState {
  readonly preview?: Preview;
  /** The engine's warnings about the change that was made. */
  readonly warnings?: readonly string[];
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

/** What needs the swarm's secrets, configs, images and volumes. It has no imports, because the console's page loads it. */

/** How the names of the configs begin in which `skein deploy` stores a project's directory and its adopted volumes. */
export const PROJECT_RECORD_PREFIX = "project-directory";
export const ADOPTION_PREFIX = "adopted-volume";

export interface ContentUses {
  /** The services that prevent its removal. */
  readonly services: readonly string[];
  /** The services that need it only to roll back, or until a task has ended. */
  readonly rollbacks: readonly string[];
  /** The releases that cannot be restored without it. */
  readonly releases: readonly { readonly stack: string; readonly number: number }[];
}

/** A secret or a config, without its data. */
export interface UsedContent extends ContentUses {
  readonly kind: "secret" | "config";
  readonly id: string;
  readonly name: string;
  readonly stack: string;
  /** In milliseconds since the epoch. */
  readonly created: number;
  /** For an earlier version, the name of the current one; otherwise "". */
  readonly versionOf: string;
  /** Whether `skein deploy` stores something about a project in it. */
  readonly isDeployRecord: boolean;
}

/** An image or a volume that a service needs to run, or to return to its previous spec or to a release. */
export interface ResourceUse {
  /** An image's ID or full name, or a volume's name. */
  readonly reference: string;
  readonly service: string;
  /** Set for an image that may be impossible to pull. */
  readonly isPinned?: boolean;
}

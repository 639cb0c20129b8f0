/** The documents of a stack's plan, lock, releases and rollback. It has no imports, because the console's page loads it. */

export type ContentKind = "secret" | "config";

/** `Plan` is the type of a dry run, which `base` cannot import. */
export interface PlannedService<Plan = unknown> {
  readonly name: string;
  /** Absent for a new service. Both specs have the defaults filled in. */
  readonly before?: unknown;
  readonly after: unknown;
  readonly plan?: Plan;
  /** The managers' warnings about its data. */
  readonly warnings: readonly string[];
  /** The image that its name will stand for, if that changes: an ID with its manager, or a digest. */
  readonly newImage?: string;
  /** Its nodes get the image by its ID from the swarm, and not from a registry. */
  readonly isImagePinned?: boolean;
  /** The warnings that its creation or update would return. */
  readonly writeWarnings?: readonly string[];
  /** Why its replicas after the first would wait. */
  readonly scalingWait?: string;
}

export interface RehearsedDeploy<Plan = unknown> {
  /** In an order in which the managers accept them. */
  readonly services: readonly PlannedService<Plan>[];
  /** The secrets and configs that would be created or get new content. */
  readonly contents: readonly { readonly kind: ContentKind; readonly name: string; readonly isNew: boolean }[];
}

/** An unchanged service has a `plan` only if its tasks change: a job runs again, and a rebuilt image rolls out. */
export interface ComparedService<Plan = unknown> extends PlannedService<Plan> {
  readonly changed: boolean;
}

/** What deploying a stack file would do. */
export interface StackComparison<Plan = unknown> extends Pick<RehearsedDeploy, "contents"> {
  readonly services: readonly ComparedService<Plan>[];
  /** The networks that would be created. */
  readonly networks: readonly string[];
  /** Services of the stack that are not in the file. */
  readonly others: readonly string[];
  /** What the CLI printed about the file, such as the keys that it ignores. */
  readonly warnings: readonly string[];
  /** Equal for two comparisons with the same changes. */
  readonly fingerprint: string;
}

export interface LockRequest {
  /** Chosen at random by the client. */
  readonly id: string;
  readonly user: string;
  /** "deploy" or "rollback". */
  readonly action: string;
  /** The client has applied its changes, so a rollback may take over. */
  readonly isWaiting: boolean;
  /** "probe" only asks whether the lock could be taken, and "renew" fails if it was lost. */
  readonly step: string;
}

export interface LockHolder extends Pick<LockRequest, "user" | "action" | "isWaiting"> {
  /** In milliseconds since the epoch. */
  readonly since: number;
}

export interface LockState {
  readonly holder?: LockHolder;
}

export const holderText = ({ user, action }: LockHolder, stack: string): string =>
  `${user} is ${action === "rollback" ? "rolling back" : "deploying"} ${stack}`;

export interface ReleaseSummary {
  readonly number: number;
  /** In milliseconds since the epoch. */
  readonly at: number;
  /** "" for what ran before the first recorded release. */
  readonly user: string;
  readonly commit: string;
  readonly changed: readonly string[];
  readonly result: "deploying" | "ready" | "failed" | "interrupted";
  /** For a rollback, the number of its target. */
  readonly restores?: number;
  /** For a rollback, the services that differed from its target, and stayed by the user's choice. */
  readonly excluded?: readonly string[];
  readonly isRolledBack: boolean;
  readonly isRestorable: boolean;
  /** The images that a rollback to it may need. */
  readonly images: readonly string[];
}

export const releaseResultText = ({ result, restores, excluded = [], isRolledBack }: ReleaseSummary): string =>
  [
    result,
    restores !== undefined &&
      `rollback to ${restores}${excluded.length > 0 ? ` without ${excluded.join(" and ")}` : ""}`,
    isRolledBack && "rolled back",
  ]
    .filter(Boolean)
    .join(", ");

export interface ReleaseList extends LockState {
  /** Newest first. */
  readonly releases: readonly ReleaseSummary[];
  /** The release that a rollback without a number restores. */
  readonly rollbackTarget?: number;
  /** The jobs of a deploy that was rolled back. `skein compose` runs them only if they are named. */
  readonly withdrawnJobs: readonly string[];
}

export interface RollbackChoice {
  readonly release?: number | undefined;
  /** If it names any, only these go back. */
  readonly services: readonly string[];
  readonly excluded: readonly string[];
}

/** A service that differs from the release, and that the user must name or exclude. */
export interface UndecidedService {
  readonly name: string;
  /** What it would get. */
  readonly changes: readonly string[];
  /** Set for a job. Otherwise the service has data, or an `obstacle`. */
  readonly isJob?: boolean;
  /** Why it cannot go back, so that it can only be excluded. */
  readonly obstacle?: string;
}

export function undecidedText({ name, changes, isJob, obstacle }: UndecidedService): string {
  if (obstacle) return `${name} cannot go back, because ${obstacle}.`;
  const gets = `would get ${changes.join(" and ")}`;
  return isJob
    ? `The job ${name} has changed too, and ${gets}.`
    : `${name} has data, and ${gets}. That may not fit the data, as after an upgrade of a database.`;
}

export interface RollbackEffects {
  /** `isLeftOut` marks a service that differs from the release, and stays by the user's choice. */
  readonly kept: readonly { readonly name: string; readonly reason: string; readonly isLeftOut?: boolean }[];
  readonly undecided: readonly UndecidedService[];
  /** The services that a deploy has left stopped. */
  readonly started: readonly string[];
  /** The jobs whose runs belong to a later release, and still wait or retry. */
  readonly cancelled: readonly string[];
  /** The release's services that have been removed since. */
  readonly missing: readonly string[];
  /** The secrets and configs whose earlier content returns. */
  readonly contents: readonly { readonly kind: ContentKind; readonly name: string }[];
  /** The jobs that have run since the release. */
  readonly jobsSince: readonly string[];
}

export interface RollbackPlan<Plan = unknown> extends RollbackEffects {
  readonly target: ReleaseSummary;
  readonly services: readonly ComparedService<Plan>[];
  readonly fingerprint: string;
}

/** Jobs as the API reports them. Field names are a stable interface. Times are in milliseconds since the epoch. */

export interface JobRunView {
  /** The `JobIteration` of its tasks. */
  readonly number: number;
  /** `waiting`: for `skein.after` or a volume. `retrying`: a task has failed, and the run continues. */
  readonly state:
    | "waiting"
    | "unschedulable"
    | "running"
    | "retrying"
    | "stopping"
    | "succeeded"
    | "failed"
    | "stopped";
  readonly reason: string;
  /** The exit code of the task that made the run fail; 0 if there is none. */
  readonly exitCode: number;
  /** The scheduled time for which the run was started. */
  readonly scheduledAt?: number;
  readonly startedAt: number;
  readonly endedAt?: number;
}

export interface JobView {
  /** The label `skein.schedule`; "" without it. */
  readonly schedule: string;
  /** The job has a cron expression and zero replicas. */
  readonly suspended: boolean;
  /** It has the label `skein.volume.access=replace`. */
  readonly replacesVolumes: boolean;
  readonly active?: JobRunView;
  /** The latest run that has ended. */
  readonly last?: JobRunView;
  readonly nextRunAt?: number;
  readonly succeededAt?: number;
  /**
   * When the job counts as overdue: the second scheduled time since its last success, or since the schedule was set.
   */
  readonly overdueAt?: number;
  readonly skippedTicks: number;
  /** The last scheduled time that was skipped. It is cleared when a later run starts on time or on request. */
  readonly skipped?: { readonly at: number; readonly reason: string };
}

export interface NamedJobView extends JobView {
  readonly id: string;
  readonly name: string;
}

export interface JobList {
  readonly jobs: readonly NamedJobView[];
}

export interface JobProgress extends JobRunView {
  readonly serviceId: string;
  readonly name: string;
  readonly finished: boolean;
  /** The IDs of its tasks that may have logs, oldest first. */
  readonly tasks: readonly string[];
}

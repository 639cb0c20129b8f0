/** The metrics of jobs, by service name. Pure. */
import type { NamedJobView } from "../../swarm/manager/deciding/jobs/types.ts";
import { aboutService } from "../health/findings.ts";
import { jobFinding } from "../health/job-findings.ts";
import { byLabel, type MetricFamily } from "./text.ts";

export function jobMetrics(jobs: readonly NamedJobView[]): MetricFamily[] {
  const each = (read: (job: NamedJobView) => number | undefined) =>
    jobs.flatMap((job) => {
      const value = read(job);
      return value === undefined ? [] : [[job.name, value] as const];
    });
  return [
    byLabel(
      "gauge",
      "skein_job_failed",
      "1 if the job's latest run has failed or cannot be scheduled, otherwise 0.",
      "service",
      each((job) => Number(jobFinding(job, aboutService(job.id, job.name))?.level === "bad")),
    ),
    byLabel(
      "gauge",
      "skein_job_last_success_timestamp_seconds",
      "When the job's last successful run ended.",
      "service",
      each(({ succeededAt }) => succeededAt && succeededAt / 1000),
    ),
    byLabel(
      "gauge",
      "skein_job_overdue_timestamp_seconds",
      "The second tick of the job's schedule since it last succeeded, or since the schedule was set.",
      "service",
      each(({ overdueAt }) => overdueAt && overdueAt / 1000),
    ),
    byLabel(
      "counter",
      "skein_job_skipped_ticks_total",
      "Number of ticks that started no run. One outage adds at most 100.",
      "service",
      each(({ schedule, skippedTicks }) => (schedule ? skippedTicks : undefined)),
    ),
  ];
}

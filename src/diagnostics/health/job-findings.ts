/** Derives the findings of job services from their runs and schedules. Pure. */
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import { isJob } from "../../swarm/manager/common/tasks.ts";
import { hasNoReplicas, scheduleOf } from "../../swarm/manager/deciding/jobs/record.ts";
import type { JobView } from "../../swarm/manager/deciding/jobs/types.ts";
import { stackOf } from "../../swarm/specs/start-order.ts";
import { nameOf } from "../../swarm/status/names.ts";
import { aboutService, finding, type FindingSubject } from "./findings.ts";
import type { Finding } from "./types.ts";

/** Returns the job's most serious problem, if any. A failed run is reported until a later run has ended. */
export function jobFinding({ active, last, skipped }: JobView, subject: FindingSubject): Finding | undefined {
  if (active?.state === "unschedulable")
    return finding("job-unschedulable", subject, { what: "its run cannot be scheduled", why: active.reason });
  if (active?.state === "retrying")
    return finding("job-failed", subject, { what: "its run has failed and is retried", why: active.reason });
  if (last?.state === "failed")
    return finding("job-failed", subject, { what: "its last run failed", why: last.reason });
  if (skipped) {
    const what = `its run of ${new Date(skipped.at).toISOString().replace(".000", "")} was skipped`;
    return finding("job-skipped", subject, { what, why: skipped.reason });
  }
  if (last?.state !== "stopped" || active) return undefined;
  return finding("job-stopped", subject, { what: "its last run did not finish", why: last.reason });
}

/** A schedule that `compose stop` has turned off is a problem once its stack serves again, as after `compose start app`. */
export function stoppedScheduleFindings(services: readonly Service[]): Finding[] {
  const serving = new Set(services.flatMap((it) => (it.stopped || isJob(it) ? [] : stackOf(it.spec) || [])));
  return services.flatMap((job) => {
    const stack = stackOf(job.spec) ?? "";
    const isCron = job.stopped && typeof scheduleOf(job.spec) === "object" && !hasNoReplicas(job.spec);
    if (!isCron || !serving.has(stack)) return [];
    return finding("job-schedule-stopped", aboutService(job.id, nameOf(job)), {
      what: "it is stopped and misses its scheduled runs, while its stack runs",
      key: "stopped",
      stack,
      service: nameOf(job).replace(`${stack}_`, ""),
    });
  });
}

/** Derives the finding of a job service from its current and its last run. Pure. */
import type { JobView } from "../../swarm/manager/deciding/jobs/types.ts";
import { finding, type FindingSubject } from "./findings.ts";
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

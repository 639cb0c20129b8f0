/**
 * Decides whether a service is degraded, for every place that counts healthy services. The web console uses this file
 * too, so it must import only types.
 */
import type { ServiceRow } from "./types.ts";

type Judged = Pick<ServiceRow, "mode" | "job" | "running" | "completed" | "wanted" | "verdict" | "stopped">;

/**
 * A service is degraded if it lacks tasks or its latest deploy has failed. A job is degraded if its run has failed or
 * cannot be scheduled.
 */
export function isDegraded({ mode, job, running, completed, wanted, verdict, stopped }: Judged): boolean {
  if (stopped) return false;
  if (verdict.state === "failed") return true;
  if (!mode.endsWith("job")) return running + completed < wanted;
  return job?.last?.state === "failed" || ["unschedulable", "retrying"].includes(job?.active?.state ?? "");
}

/** A degraded service that should run tasks, and runs none. */
export const isServiceDown = ({ mode, running, completed, wanted }: Judged): boolean =>
  !mode.endsWith("job") && running === 0 && completed < wanted;

export interface ServiceCounts {
  readonly well: number;
  /** How many of the others run no task. */
  readonly down: number;
  readonly total: number;
}

export const countServices = (services: readonly Judged[]): ServiceCounts => ({
  well: services.filter((service) => !isDegraded(service)).length,
  down: services.filter(isServiceDown).length,
  total: services.length,
});

/** The counts of the unhealthy services, such as "1 down" and "2 degraded". */
export const troubleCounts = ({ well, down, total }: ServiceCounts): string[] => [
  ...(down > 0 ? [`${down} down`] : []),
  ...(total - well > down ? [`${total - well - down} degraded`] : []),
];

export const serviceCountsText = (counts: ServiceCounts): string =>
  [`${counts.well} of ${counts.total} healthy`, ...troubleCounts(counts)].join(", ");

/**
 * Decides whether a service is degraded, for every place that counts healthy services. The web console uses this file
 * too, so it must import only types.
 */
import type { ServiceRow } from "./types.ts";

type Judged = Pick<ServiceRow, "mode" | "job" | "running" | "completed" | "wanted"> &
  Partial<Pick<ServiceRow, "verdict" | "stopped">>;

/**
 * A service is degraded if it lacks tasks or its latest deploy has failed. A job is degraded if its run has failed or
 * cannot be scheduled. `verdict` is optional because older engines do not send it.
 */
export function isDegraded({ mode, job, running, completed, wanted, verdict, stopped }: Judged): boolean {
  if (stopped) return false;
  if (verdict?.state === "failed") return true;
  if (!mode.endsWith("job")) return running + completed < wanted;
  return job?.last?.state === "failed" || ["unschedulable", "retrying"].includes(job?.active?.state ?? "");
}

export interface ServiceCounts {
  readonly well: number;
  readonly total: number;
}

export const countServices = (services: readonly Judged[]): ServiceCounts => ({
  well: services.filter((service) => !isDegraded(service)).length,
  total: services.length,
});

export const serviceCountsText = ({ well, total }: ServiceCounts): string =>
  `${well} of ${total} healthy${well < total ? `, ${total - well} degraded` : ""}`;

/** The check with which `skein hosts add` ends. */
import type { Clock } from "../../base/time/clock.ts";
import { pollUntil } from "../../base/time/repeat.ts";
import type { DoctorReport } from "../../diagnostics/doctor/types.ts";

const SETTLE_MS = 60_000;
const POLL_MS = 5_000;

export const reportsError = ({ findings }: DoctorReport): boolean => findings.some(({ level }) => level === "bad");

/** Repeats the check while it finds an error, because a node that has just joined is still starting its global services. */
export async function settledReport(check: () => Promise<DoctorReport>, clock: Clock): Promise<DoctorReport> {
  let report: DoctorReport | undefined;
  const isSettled = async () => {
    report = await check();
    return !reportsError(report);
  };
  await pollUntil(isSettled, { clock, delayMs: POLL_MS, timeoutMs: SETTLE_MS });
  return report as DoctorReport;
}

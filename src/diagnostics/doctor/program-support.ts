/** Reports a running containerd or runc whose release series is no longer maintained upstream. Pure. */
import { problem } from "../health/findings.ts";
import type { HostProblem } from "../health/types.ts";

/** The last day of support that each project has announced for a release series. Unlisted series are never reported. */
const supportEnds = new Map([
  ["containerd 1.6", "2025-08-23"],
  ["containerd 1.7", "2026-09-30"],
  ["containerd 2.1", "2026-07-03"],
  ["containerd 2.2", "2026-11-06"],
  ["containerd 2.3", "2028-04-30"],
  ["containerd 2.4", "2027-05-16"],
  ["runc 1.1", "2025-04-29"],
  ["runc 1.2", "2026-06-19"],
  ["runc 1.3", "2026-10-31"],
]);

/** `versions` maps each program's name to the version that it reports. */
export function unsupportedPrograms(versions: Readonly<Record<string, string>>, now: number): HostProblem[] {
  const today = new Date(now).toISOString().slice(0, 10);
  const ended = Object.entries(versions).flatMap(([name, version]) => {
    const series = `${name} ${/^v?(\d+\.\d+)/.exec(version)?.[1]}`;
    const end = supportEnds.get(series);
    return end !== undefined && end < today ? `${series} (${end})` : [];
  });
  if (ended.length === 0) return [];
  return [problem("program-unsupported", { what: `upstream support has ended for ${ended.join(" and ")}` })];
}

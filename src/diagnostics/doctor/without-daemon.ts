/** The report of `skein doctor` when the daemon does not respond. Only the kernel and the packages are checked. */
import { aboutHost, finding } from "../health/findings.ts";
import { checkKernel, checkPackages } from "./host-checks.ts";
import { assembleReport } from "./report.ts";
import { hostRequirements } from "./requirements.ts";
import type { DoctorReport } from "./types.ts";

/** `name` is the host name, and `why` is the error from the attempt to connect to the daemon. */
export async function reportWithoutDaemon(name: string, why: string): Promise<DoctorReport> {
  const subject = aboutHost(name);
  const hosts = [{ subject, host: await hostRequirements(), isManager: false, problems: [] }];
  const stopped = finding("daemon-down", subject, { what: "the daemon does not respond", why });
  return assembleReport({ scope: "host", host: name, at: Date.now() }, [
    ["kernel", checkKernel(hosts)],
    ["packages", checkPackages(hosts)],
    ["host", { findings: [stopped], observed: "no daemon" }],
  ]);
}

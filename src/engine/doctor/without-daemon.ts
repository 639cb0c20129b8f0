/** The report for a host whose daemon does not respond, perhaps because the kernel or a package keeps it from starting. */
import { DAEMON_LOG } from "../inspect/warnings.ts";
import { aboutHost, finding } from "../watch/findings.ts";
import { checkKernel, checkPackages } from "./host-checks.ts";
import { assemble } from "./report.ts";
import { hostRequirements } from "./requirements.ts";
import type { DoctorReport } from "./types.ts";

/** `why`: the error of the connection attempt. */
export async function reportWithoutDaemon(name: string, why: string): Promise<DoctorReport> {
  const subject = aboutHost(name);
  const hosts = [{ subject, host: await hostRequirements(), isManager: false }];
  const remedy = `Run \`systemctl start skeind\`; if it fails, see ${DAEMON_LOG}.`;
  const stopped = finding("host", subject, { level: "bad", what: "the daemon does not respond", why, remedy });
  return assemble({ scope: "host", host: name, at: Date.now() }, [
    ["kernel", checkKernel(hosts)],
    ["packages", checkPackages(hosts)],
    ["host", { findings: [stopped], observed: "no daemon" }],
  ]);
}

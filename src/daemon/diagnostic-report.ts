/**
 * Writes a diagnostic report on SIGUSR1, the signal that makes dockerd dump its stacks. Without a handler, Node would
 * open its debugger, and any process that can reach the host's loopback interface could run code as root.
 */
import { join } from "node:path";
import { messageOf } from "../base/errors.ts";
import { writeFileAtomicNoSync } from "../base/storage/file.ts";
import type { Logger } from "../base/log.ts";

export function writeReport(runDir: string, log: Logger): void {
  // The environment may contain proxy passwords, and network details would cause reverse DNS lookups.
  Object.assign(process.report, { excludeEnv: true, excludeNetwork: true });
  const path = join(runDir, `report-${new Date().toISOString().replaceAll(":", "")}.json`);
  try {
    writeFileAtomicNoSync(path, JSON.stringify(process.report.getReport(), null, 2));
    log.info("wrote a diagnostic report", { path });
  } catch (error) {
    log.error("failed to write a diagnostic report", { path, error: messageOf(error) });
  }
}

/**
 * SIGUSR1, with which Docker's users ask dockerd for its stacks. Where nobody listens to it Node opens its debugger, and whoever
 * reaches the host's loopback runs code as root.
 */
import { join } from "node:path";
import { messageOf } from "../base/errors.ts";
import { writeFileAtomicNoSync } from "../base/storage/file.ts";
import type { Logger } from "../base/log.ts";

export function writeReport(runDir: string, log: Logger): void {
  // The environment may have the passwords of proxies, and the names of peers would be asked of a name server.
  Object.assign(process.report, { excludeEnv: true, excludeNetwork: true });
  const path = join(runDir, `report-${new Date().toISOString().replaceAll(":", "")}.json`);
  try {
    writeFileAtomicNoSync(path, JSON.stringify(process.report.getReport(), null, 2));
    log.info("memory, limits and open sockets are written to a file", { path });
  } catch (error) {
    log.error("no report could be written", { path, error: messageOf(error) });
  }
}

/** Detects whether the whole host is shutting down, or only the daemon. */
import { execFile } from "node:child_process";
import { existsSync } from "node:fs";
import { promisify } from "node:util";

const SYSTEMCTL_TIMEOUT_MS = 3_000;

/** Parses `systemctl show shutdown.target`: true if the target is queued or active. */
export function isShutdown(properties: string): boolean {
  return /^Job=[1-9]/m.test(properties) || /^ActiveState=(?:active|activating)$/m.test(properties);
}

/** False if the host does not run systemd, or systemd does not respond. */
export async function isHostShuttingDown(): Promise<boolean> {
  if (!existsSync("/run/systemd/system")) return false;
  try {
    const args = ["show", "--property=Job", "--property=ActiveState", "shutdown.target"];
    return isShutdown((await promisify(execFile)("systemctl", args, { timeout: SYSTEMCTL_TIMEOUT_MS })).stdout);
  } catch {
    return false;
  }
}

/** Whether the machine goes down, or only the daemon. */
import { execFile } from "node:child_process";
import { existsSync } from "node:fs";
import { promisify } from "node:util";

const ASK_MS = 3_000;

/** Out of `systemctl show shutdown.target`: on its way, or there. */
export function isShutdown(properties: string): boolean {
  return /^Job=[1-9]/m.test(properties) || /^ActiveState=(?:active|activating)$/m.test(properties);
}

/** False where no systemd runs the machine, or does not answer. */
export async function isHostShuttingDown(): Promise<boolean> {
  if (!existsSync("/run/systemd/system")) return false;
  try {
    const asked = ["show", "--property=Job", "--property=ActiveState", "shutdown.target"];
    return isShutdown((await promisify(execFile)("systemctl", asked, { timeout: ASK_MS })).stdout);
  } catch {
    return false;
  }
}

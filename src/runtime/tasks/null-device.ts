/**
 * Restores the owner and mode of the host's /dev/null. An exec without stdin gets that device, and crun before 1.24
 * chowns an exec's streams to its user, who could then lock the whole host out of it. A pipe is no substitute, because
 * programs inspect their stdin.
 */
import { chmodSync, chownSync, statSync } from "node:fs";

const PATH = "/dev/null";

/** Never throws: if root cannot change the device, crun could not either. */
export function restoreNullDevice(): void {
  try {
    const { uid, gid } = statSync(PATH);
    if (uid === 0 && gid === 0) return;
    chownSync(PATH, 0, 0);
    chmodSync(PATH, 0o666);
  } catch {
    // Nothing was changed.
  }
}

/**
 * A command without input has the host's /dev/null for it, and crun before 1.24 gives a command's streams to its user: who could
 * then close that device to everybody on the host. A pipe in its place would change what programs do that look at their input.
 */
import { chmodSync, chownSync, statSync } from "node:fs";

const PATH = "/dev/null";

/** Never throws: where root cannot change it, crun could not either. */
export function restoreNullDevice(): void {
  try {
    const { uid, gid } = statSync(PATH);
    if (uid === 0 && gid === 0) return;
    chownSync(PATH, 0, 0);
    chmodSync(PATH, 0o666);
  } catch {
    // It stays as it is.
  }
}

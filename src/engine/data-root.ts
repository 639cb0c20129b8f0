/** The lock on a data root. It is held by a running `skeind`, or by a command that copies or restores its files. */
import { join } from "node:path";
import { lockFile } from "../kernel/lock.ts";

/** The name of the lock file, in both the data root and the run directory. */
export const LOCK = "skeind.lock";

/** Locks the data root against `skeind`. Returns undefined if a daemon is running on it. */
export const lockDataRoot = (dataRoot: string): Disposable | undefined => lockFile(join(dataRoot, LOCK));

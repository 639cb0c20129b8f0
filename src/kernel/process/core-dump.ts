/** Keeps keys and secrets out of core files. */
import { prctl } from "../libc.ts";

const PR_SET_DUMPABLE = 4;

/**
 * Marks this process as not dumpable. Unlike RLIMIT_CORE, that also works if core dumps are piped to a program, and the
 * programs that this process starts do not inherit it.
 */
export const disableCoreDumps = (): void => prctl(PR_SET_DUMPABLE, 0);

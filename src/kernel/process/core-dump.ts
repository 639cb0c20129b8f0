/** Keeps keys and secrets out of core files. */
import { prctl } from "../libc.ts";

const PR_SET_DUMPABLE = 4;

/** Unlike RLIMIT_CORE, this also holds where core files go to a pipe, and the programs that the process starts do not inherit it. */
export const disableCoreDumps = (): void => prctl(PR_SET_DUMPABLE, 0);

/**
 * Guards free disk space. A small archive can unpack to more than the disk holds, and a full disk affects every
 * container, so unpacking is aborted while a reserve remains.
 */
import { statfsSync } from "node:fs";
import { messageOf, SkeinError } from "../../base/errors.ts";

/** The number of bytes to keep free. On a small disk, the reserve is 5 % of its size instead. */
const RESERVE = 512 * 1024 * 1024;
/** A fast disk writes about 200 MiB in this interval. */
const POLL_INTERVAL_MS = 100;

export interface DiskSpace {
  /** Throws if free space is below the reserve. */
  check(): void;
}

/** Checks the file system that contains `dir`. */
export function diskSpaceAt(dir: string): DiskSpace {
  return {
    check() {
      const { bavail, blocks, bsize } = statfsSync(dir);
      const reserve = Math.min(RESERVE, (blocks * bsize) / 20);
      if (bavail * bsize >= reserve) return;
      const left = Math.floor((bavail * bsize) / 2 ** 20);
      throw new SkeinError("internal", `no space left on device: ${left} MiB are left on the file system of ${dir}`);
    },
  };
}

/** Reduces containerd's ENOSPC error, which names internal paths and calls, to the part that helps the user. */
export function orFull(error: unknown): unknown {
  if (error instanceof SkeinError || !/no space left on device/.test(messageOf(error))) return error;
  return new SkeinError("internal", "no space left on device", { cause: error });
}

/** Runs a job that consumes disk space, and aborts it when the reserve is reached. */
export async function withDiskSpaceGuard<T>(room: DiskSpace, job: (signal: AbortSignal) => Promise<T>): Promise<T> {
  room.check();
  const full = new AbortController();
  const timer = setInterval(() => {
    try {
      room.check();
    } catch (error) {
      full.abort(error);
    }
  }, POLL_INTERVAL_MS);
  try {
    return await job(full.signal);
  } catch (error) {
    throw full.signal.aborted ? full.signal.reason : orFull(error);
  } finally {
    clearInterval(timer);
  }
}

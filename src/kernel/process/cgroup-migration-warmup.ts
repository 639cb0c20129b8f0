/**
 * Hides the latency of moving a process into a cgroup. A migration waits for an RCU grace period, 6 to 13 ms, unless
 * another one has just finished. So while an OCI runtime is working, this process repeatedly migrates itself to the
 * cgroup that it is already in. This shortens an exec by 14 % (median 77 instead of 90 ms on a busy host; at best 31
 * instead of 44 ms).
 *
 * Mounting cgroupfs with `favordynmods` avoids the wait too, but slows down every fork on the host.
 */
import { closeSync, openSync, readFileSync, write } from "node:fs";
import { setTimeout as delay } from "node:timers/promises";
import { promisify } from "node:util";
import { cgroupDir, cgroupTrees } from "./cgroup.ts";

/** The pause between migrations. It is short enough that each one still benefits from the previous grace period. */
const INTERVAL_MS = 4;
const writeTo = promisify(write);

/** Returns the path of `cgroup.procs` for this process's own cgroup. */
export function ownProcs(cgroups = readFileSync("/proc/self/cgroup", "utf8")): string | undefined {
  const controller = cgroupTrees().unified ? "" : "pids";
  const line = cgroups.split("\n").find((entry) => entry.split(":")[1]?.split(",").includes(controller));
  const dir = line && cgroupDir(line.slice(line.indexOf(":", line.indexOf(":") + 1) + 1), controller);
  return dir && `${dir}/cgroup.procs`;
}

let jobs = 0;
let moving = false;

/** Runs `job` while the warm-up is active. If this process may not migrate itself, `job` runs at its normal speed. */
export async function withCgroupWarmup<T>(job: () => Promise<T>): Promise<T> {
  jobs++;
  if (!moving) void keepMoving();
  try {
    return await job();
  } finally {
    jobs--;
  }
}

/**
 * Starts the warm-up shortly before a job: an OCI runtime reaches its migration before the first grace period would
 * have ended.
 */
export function expectMove(): void {
  void withCgroupWarmup(async () => {});
}

/** Migrates this process to its own cgroup for as long as jobs are running. In `cgroup.procs`, "0" means the writer. */
async function keepMoving(): Promise<void> {
  moving = true;
  try {
    // The path is read before every write, so that a migration by another process is not undone.
    for (; jobs > 0; await delay(INTERVAL_MS)) {
      const path = ownProcs();
      if (!path) return;
      const file = openSync(path, "w");
      try {
        // A refused write has the same warm-up effect.
        await writeTo(file, "0").catch(() => {});
      } finally {
        closeSync(file);
      }
    }
  } catch {
    // The cgroup is not writable by this process.
  } finally {
    moving = false;
  }
}

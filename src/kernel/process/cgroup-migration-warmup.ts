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

/** Shorter than the way stays open, ms. */
const AGAIN_MS = 4;
const writeTo = promisify(write);

/** The file of /sys/fs/cgroup that names the processes which are where this one is. */
export function ownProcs(cgroups = readFileSync("/proc/self/cgroup", "utf8")): string | undefined {
  const wanted = cgroupTrees().unified ? "" : "pids";
  const line = cgroups.split("\n").find((one) => one.split(":")[1]?.split(",").includes(wanted));
  const dir = line && cgroupDir(line.slice(line.indexOf(":", line.indexOf(":") + 1) + 1), wanted);
  return dir && `${dir}/cgroup.procs`;
}

let jobs = 0;
let moving = false;

/** Runs `job`, whose moves into cgroups need not wait. Where this process may not move itself they take as long as ever. */
export async function withCgroupWarmup<T>(job: () => Promise<T>): Promise<T> {
  jobs++;
  if (!moving) void keepMoving();
  try {
    return await job();
  } finally {
    jobs--;
  }
}

/** Begins to open the way for a job that is some milliseconds off: a runtime is at its move sooner than the way is open. */
export function expectMove(): void {
  void withCgroupWarmup(async () => {});
}

async function keepMoving(): Promise<void> {
  moving = true;
  try {
    // Looked up each time, right before: somebody may have moved us, and there we stay.
    for (; jobs > 0; await delay(AGAIN_MS)) {
      const path = ownProcs();
      if (!path) return;
      const file = openSync(path, "w");
      try {
        // Refused, it has opened the way all the same.
        await writeTo(file, "0").catch(() => {});
      } finally {
        closeSync(file);
      }
    }
  } catch {
    // Not ours to write to.
  } finally {
    moving = false;
  }
}

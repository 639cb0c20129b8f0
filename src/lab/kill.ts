/** Kills all processes in a network namespace before it is removed, including those that the lab did not start. */
import { readdirSync, readlinkSync, statSync } from "node:fs";
import { terminate, processRef } from "../base/process/process.ts";

/** Returns the PIDs of the processes in the network namespace that is bind-mounted at `path`. */
export function processesIn(path: string): number[] {
  let inode: number;
  try {
    inode = statSync(path).ino;
  } catch {
    return [];
  }
  return readdirSync("/proc")
    .filter((name) => /^\d+$/.test(name))
    .filter((pid) => {
      try {
        return readlinkSync(`/proc/${pid}/ns/net`) === `net:[${inode}]`;
      } catch {
        return false;
      }
    })
    .map(Number);
}

/** Kills the processes in the namespace. Killing a PID 1 also kills the containers in its PID namespace. */
export async function killAllIn(path: string): Promise<void> {
  for (const pid of processesIn(path)) {
    const ref = processRef(pid);
    if (ref) await terminate(ref, "SIGKILL", 5000);
  }
}

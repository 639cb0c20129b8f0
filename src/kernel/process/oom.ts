/**
 * Finds OOM kills in the kernel log. A cgroup's own counter disappears with the cgroup, which systemd removes as soon
 * as it is empty.
 */
import { readFileSync, writeFileSync } from "node:fs";
import * as libc from "../libc.ts";

interface Kill {
  readonly pid: number;
  /** The last component of the cgroup's path. Empty when many processes are killed together. */
  readonly cgroup: string;
}

export function killsIn(log: string): Kill[] {
  const kills: Kill[] = [];
  for (const [, cgroup, named, pid] of log.matchAll(
    /oom-kill:.*?task_memcg=\S*?([^/,\s]*),task=.*?,pid=(\d+),|Killed process (\d+) \(/g,
  )) {
    kills.push({ cgroup: cgroup ?? "", pid: Number(named ?? pid) });
  }
  return kills;
}

const keyOf = ({ pid, cgroup }: Kill): string => `${cgroup}:${pid}`;

export class OomLog {
  #read: () => string;
  /** The kills still in the log that were already reported or predate this object. */
  #reported: Set<string>;

  constructor(read: () => string = libc.kernelLog) {
    this.#read = read;
    this.#reported = new Set(killsIn(read()).map(keyOf));
  }

  /** Whether this process, or another in this cgroup, was killed since the last call for the cgroup. */
  wasKilled(cgroup: string, pid: number): boolean {
    const kills = killsIn(this.#read());
    const own = kills.filter((kill) => kill.cgroup === cgroup || (kill.cgroup === "" && kill.pid === pid)).map(keyOf);
    const isNew = own.some((key) => !this.#reported.has(key));
    this.#reported = new Set([...kills.map(keyOf).filter((key) => this.#reported.has(key)), ...own]);
    return isNew;
  }
}

/**
 * Raises a process's `oom_score_adj` to at least `score`. An exec inherits the shim's if its container runs on crun without
 * the wrapper of `runtime/oci.ts`, as those do that an earlier version started.
 */
export function raiseOomScore(pid: number, score: number): void {
  const path = `/proc/${pid}/oom_score_adj`;
  try {
    if (Number(readFileSync(path, "utf8")) < score) writeFileSync(path, String(score));
  } catch {
    // The process has already exited.
  }
}

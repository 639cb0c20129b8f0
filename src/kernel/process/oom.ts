/**
 * Whom the kernel has ended for want of memory, as its log tells. A cgroup's own count is gone with the cgroup, and systemd removes
 * that as soon as it is empty.
 */
import * as libc from "../libc.ts";

interface Kill {
  readonly pid: number;
  /** The last part of its cgroup's path; not there when many are ended at a time. */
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
  /** Of what the log still has: what was told before, or was there before this one. */
  #told: Set<string>;

  constructor(read: () => string = libc.kernelLog) {
    this.#read = read;
    this.#told = new Set(killsIn(read()).map(keyOf));
  }

  /** Whether this process, or another one in this cgroup, was ended since this was asked for the cgroup. */
  wasKilled(cgroup: string, pid: number): boolean {
    const kills = killsIn(this.#read());
    const own = kills.filter((kill) => kill.cgroup === cgroup || (kill.cgroup === "" && kill.pid === pid)).map(keyOf);
    const isNew = own.some((key) => !this.#told.has(key));
    this.#told = new Set([...kills.map(keyOf).filter((key) => this.#told.has(key)), ...own]);
    return isNew;
  }
}

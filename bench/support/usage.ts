/**
 * An engine's resource usage: that of all processes in its host's PID namespace. Containers have their own namespaces
 * and are excluded.
 */
import { readdirSync, readFileSync, readlinkSync } from "node:fs";
import { setTimeout as delay } from "node:timers/promises";

/** Reads one /proc file of each such process. */
function filesOf(init: number, name: string): string[] {
  const namespaceOf = (pid: number | string) => readlinkSync(`/proc/${pid}/ns/pid`);
  const host = namespaceOf(init);
  return readdirSync("/proc").flatMap((pid) => {
    if (!/^\d+$/.test(pid) || Number(pid) === init) return [];
    try {
      return namespaceOf(pid) === host ? [readFileSync(`/proc/${pid}/${name}`, "utf8")] : [];
    } catch {
      // The process has exited.
      return [];
    }
  });
}

const total = (init: number, field: RegExp): number =>
  filesOf(init, "smaps_rollup").reduce((sum, text) => sum + Number(field.exec(text)?.[1] ?? 0), 0) / 1024;

/** Total PSS, which divides shared pages among all processes that map them, including those of other lab hosts. */
export const engineMb = (init: number): number => total(init, /^Pss:\s+(\d+) kB/m);

/** Total RSS, as on a dedicated machine. The C library (2 MB) is counted for each process. */
export const loneEngineMb = (init: number): number => total(init, /^Rss:\s+(\d+) kB/m);

/** Fields 12 and 13 after the name in `stat` are in hundredths of a second. */
function cpuMsIn(stat: string): number {
  const fields = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
  return 10 * (Number(fields[11]) + Number(fields[12]));
}

/** CPU time so far, in ms. */
export const engineMs = (init: number): number => filesOf(init, "stat").reduce((sum, stat) => sum + cpuMsIn(stat), 0);

/** The same for one process. */
export const processMs = (pid: number): number => cpuMsIn(readFileSync(`/proc/${pid}/stat`, "utf8"));

/** CPU usage during the next `ms`, in percent of one CPU. */
export async function engineShare(init: number, ms: number): Promise<number> {
  const before = engineMs(init);
  await delay(ms);
  return (100 * (engineMs(init) - before)) / ms;
}

/** CPU time so far of a whole host, in ms. It includes the processes that have exited, such as OCI runtimes and shims. */
export function hostMs(init: number): number {
  const stats = [...filesOf(init, "stat"), readFileSync(`/proc/${init}/stat`, "utf8")];
  return stats.reduce((sum, stat) => sum + cpuMsIn(stat) + childrenMsIn(stat), 0);
}

/** CPU time of this process's children that have exited, in ms. */
export const childrenMs = (): number => childrenMsIn(readFileSync("/proc/self/stat", "utf8"));

function childrenMsIn(stat: string): number {
  const fields = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
  return 10 * (Number(fields[13]) + Number(fields[14]));
}

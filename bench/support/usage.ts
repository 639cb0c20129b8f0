/** What an engine takes: all processes in the PID namespace of its host's first one. Containers have namespaces of their own. */
import { readdirSync, readFileSync, readlinkSync } from "node:fs";
import { setTimeout as delay } from "node:timers/promises";

/** A file of /proc for each of them. */
function filesOf(init: number, name: string): string[] {
  const namespaceOf = (pid: number | string) => readlinkSync(`/proc/${pid}/ns/pid`);
  const host = namespaceOf(init);
  return readdirSync("/proc").flatMap((pid) => {
    if (!/^\d+$/.test(pid) || Number(pid) === init) return [];
    try {
      return namespaceOf(pid) === host ? [readFileSync(`/proc/${pid}/${name}`, "utf8")] : [];
    } catch {
      // It ended meanwhile.
      return [];
    }
  });
}

const total = (init: number, field: RegExp): number =>
  filesOf(init, "smaps_rollup").reduce((sum, text) => sum + Number(field.exec(text)?.[1] ?? 0), 0) / 1024;

/** Each process with its share of what it has in common with others, those of the lab's other hosts too. */
export const engineMb = (init: number): number => total(init, /^Pss:\s+(\d+) kB/m);

/** Each with all of it, as on a machine of its own. The C library, 2 MB, counts for each. */
export const loneEngineMb = (init: number): number => total(init, /^Rss:\s+(\d+) kB/m);

/** Processor time until now, ms. After the name in `stat`, its 12th and 13th field count hundredths of seconds. */
export function engineMs(init: number): number {
  const ticks = filesOf(init, "stat").flatMap((text) =>
    text
      .slice(text.lastIndexOf(")") + 2)
      .split(" ")
      .slice(11, 13),
  );
  return 10 * ticks.reduce((sum, each) => sum + Number(each), 0);
}

/** Percent of one processor during the next `ms`. */
export async function engineShare(init: number, ms: number): Promise<number> {
  const before = engineMs(init);
  await delay(ms);
  return (100 * (engineMs(init) - before)) / ms;
}

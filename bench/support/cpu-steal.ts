/** Time that a virtual machine wanted and its host gave to others. It does not meet both sides of a comparison alike. */
import { readFileSync } from "node:fs";

/** A run that lost more of its processor time is no measurement. */
export const MOST_STOLEN = 0.05;

/** Of /proc/stat's first line: user, nice, system, idle, iowait, irq, softirq, steal. */
function ticks(stat: string): { wanted: number; stolen: number } {
  const [user = 0, nice = 0, system = 0, , , irq = 0, softirq = 0, stolen = 0] = stat
    .split(/\s+/, 9)
    .slice(1)
    .map(Number);
  return { wanted: user + nice + system + irq + softirq + stolen, stolen };
}

/** Gives what tells the stolen share from now on, 0 to 1. */
export function watchStolen(read = () => readFileSync("/proc/stat", "utf8")): () => number {
  const before = ticks(read());
  return () => {
    const now = ticks(read());
    return (now.stolen - before.stolen) / Math.max(1, now.wanted - before.wanted);
  };
}

/**
 * Measures CPU steal: time that the hypervisor gave to other guests. It does not affect both sides of a comparison
 * equally.
 */
import { readFileSync } from "node:fs";

/** A run with a larger share of stolen time is discarded. */
export const MAX_STOLEN = 0.05;

/** Parses the first line of /proc/stat: user, nice, system, idle, iowait, irq, softirq, steal. */
function ticks(stat: string): { wanted: number; stolen: number } {
  const [user = 0, nice = 0, system = 0, , , irq = 0, softirq = 0, stolen = 0] = stat
    .split(/\s+/, 9)
    .slice(1)
    .map(Number);
  return { wanted: user + nice + system + irq + softirq + stolen, stolen };
}

/** Returns a function that reports the stolen share since this call, from 0 to 1. */
export function watchStolen(read = () => readFileSync("/proc/stat", "utf8")): () => number {
  const before = ticks(read());
  return () => {
    const now = ticks(read());
    return (now.stolen - before.stolen) / Math.max(1, now.wanted - before.wanted);
  };
}

/** The CPU time that the whole machine has used since its boot, in ms. A tick is a hundredth of a second. */
export function machineCpuMs(): number {
  const { wanted, stolen } = ticks(readFileSync("/proc/stat", "utf8"));
  return 10 * (wanted - stolen);
}

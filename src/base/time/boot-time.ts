/**
 * Timestamps that consist of the boot ID and the uptime. They stay valid across a restart of the process, and their age
 * does not change when the wall clock is set.
 */
import { uptime } from "node:os";
import { readFileIfAny } from "../storage/file.ts";

export const bootId = (): string => readFileIfAny("/proc/sys/kernel/random/boot_id")?.trim() ?? "";

export const bootTime = (): string => `${bootId()} ${uptime()}`;

/** The age of a `bootTime()`; undefined after a reboot. */
export function msSince(time = ""): number | undefined {
  const [id, seconds] = time.split(" ");
  const ageMs = Math.round((uptime() - Number(seconds)) * 1000);
  return id && id === bootId() && ageMs >= 0 ? ageMs : undefined;
}

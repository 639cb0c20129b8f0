/** The paths in /proc and /sys that are masked or read-only in containers by default. */
import { existsSync, readdirSync } from "node:fs";

const CPU_DIR = "/sys/devices/system/cpu";

/** These expose or affect the host. `docker inspect` shows them in this order, so append new ones. */
export const maskedPaths: readonly string[] = [
  "/proc/asound",
  "/proc/acpi",
  "/proc/interrupts",
  "/proc/kcore",
  "/proc/keys",
  "/proc/latency_stats",
  "/proc/timer_list",
  "/proc/timer_stats",
  "/proc/sched_debug",
  "/proc/scsi",
  "/sys/firmware",
  "/sys/devices/virtual/powercap",
  // Thermal throttling counters are a side channel for the host's activity. Not every machine has them.
  ...(existsSync(CPU_DIR) ? readdirSync(CPU_DIR) : [])
    .filter((name) => name.startsWith("cpu"))
    .map((name) => `${CPU_DIR}/${name}/thermal_throttle`)
    .filter((path) => existsSync(path))
    .sort(),
];

export const readonlyPaths: readonly string[] = [
  "/proc/bus",
  "/proc/fs",
  "/proc/irq",
  "/proc/sys",
  "/proc/sysrq-trigger",
];

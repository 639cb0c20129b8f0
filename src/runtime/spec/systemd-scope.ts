/**
 * Converts a container's limits to properties of its systemd scope. On every daemon-reload, as after a package
 * installation, systemd rewrites the cgroup from the unit's properties, and some versions of crun pass it only the
 * weights. Pure.
 */
import type { Resources } from "../types.ts";
import { ociResources } from "./resources.ts";

/** systemd's value for "no limit", UINT64_MAX. */
const INFINITY = 2n ** 64n - 1n;
const CPU_PERIOD = 100_000;
const SECOND = 1_000_000;
/** Unit files store CPU quotas in whole percent of a CPU second. */
const PERCENT = SECOND / 100;

/** Values by their D-Bus property names. */
type Properties = Readonly<Record<string, bigint>>;

function properties(resources: Resources, cgroup2: boolean): Properties {
  const { memory, cpu, pids, blockIO } = ociResources(resources);
  const result: Record<string, bigint> = { TasksMax: pids ? BigInt(pids.limit) : INFINITY };
  if (memory?.limit) result[cgroup2 ? "MemoryMax" : "MemoryLimit"] = BigInt(memory.limit);
  if (cgroup2 && memory?.limit && memory.swap)
    result.MemorySwapMax = memory.swap < 0 ? INFINITY : BigInt(memory.swap - memory.limit);
  if (cgroup2 && memory?.reservation) result.MemoryLow = BigInt(memory.reservation);
  if (cpu?.quota && cpu.quota > 0) {
    const { quota, period = CPU_PERIOD } = cpu;
    result.CPUQuotaPerSecUSec = BigInt(Math.ceil((quota * SECOND) / period / PERCENT) * PERCENT);
    result.CPUQuotaPeriodUSec = BigInt(period);
  }
  // Maps blkio's range, 10 to 1000, to IOWeight's, 1 to 10000.
  if (cgroup2 && blockIO?.weight) result.IOWeight = BigInt(1 + Math.floor(((blockIO.weight - 10) * 9999) / 990));
  return result;
}

/** Annotations that the OCI runtime passes to systemd when it creates the scope. */
export function scopeAnnotations(resources: Resources, cgroup2: boolean): Record<string, string> {
  const all = Object.entries(properties(resources, cgroup2));
  return Object.fromEntries(all.map(([name, value]) => [`org.systemd.property.${name}`, `uint64 ${value}`]));
}

/** Arguments for `systemctl set-property`, which uses other names for durations. */
export function scopeAssignments(resources: Resources, cgroup2: boolean): string[] {
  const all = Object.entries(properties(resources, cgroup2)).map(([name, value]) => {
    if (name === "CPUQuotaPerSecUSec") return `CPUQuota=${value / BigInt(PERCENT)}%`;
    if (name === "CPUQuotaPeriodUSec") return `CPUQuotaPeriodSec=${value}us`;
    return `${name}=${value === INFINITY ? "infinity" : value}`;
  });
  const lifted = (resources.cpuQuota ?? 0) < 0 ? ["CPUQuota="] : [];
  return [...all, ...lifted, ...scopeCpus(resources, cgroup2)];
}

/** crun overrides the annotation with the limit of memory plus swap, so a daemon-reload would allow too much swap. */
export const scopeSwap = (resources: Resources, cgroup2: boolean): string[] =>
  scopeAssignments(resources, cgroup2).filter((assignment) => /^MemorySwapMax=\d/.test(assignment));

/** The cpuset properties, which annotations cannot express. */
export function scopeCpus({ cpusetCpus, cpusetMems }: Resources, cgroup2: boolean): string[] {
  if (!cgroup2) return [];
  return [
    ...(cpusetCpus ? [`AllowedCPUs=${cpusetCpus}`] : []),
    ...(cpusetMems ? [`AllowedMemoryNodes=${cpusetMems}`] : []),
  ];
}

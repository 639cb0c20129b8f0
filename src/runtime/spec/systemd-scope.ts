/**
 * A container's limits as properties of its scope. systemd writes what it knows of a unit to the cgroup again whenever units are
 * reloaded, as after the installation of a package, and not every crun tells it more than weights. Pure.
 */
import type { Resources } from "../types.ts";
import { ociResources } from "./resources.ts";

/** systemd's word for "no limit", by its type. */
const INFINITY = 2n ** 64n - 1n;
const CPU_PERIOD = 100_000;
const SECOND = 1_000_000;
/** Of a processor's second: its files have whole percents. */
const PERCENT = SECOND / 100;

/** Numbers by the names that the bus has for them. */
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
  // 10 to 1000 there, 1 to 10000 here.
  if (cgroup2 && blockIO?.weight) result.IOWeight = BigInt(1 + Math.floor(((blockIO.weight - 10) * 9999) / 990));
  return result;
}

/** For the start of a scope: OCI runtimes hand these on. */
export function scopeAnnotations(resources: Resources, cgroup2: boolean): Record<string, string> {
  const all = Object.entries(properties(resources, cgroup2));
  return Object.fromEntries(all.map(([name, value]) => [`org.systemd.property.${name}`, `uint64 ${value}`]));
}

/** For `systemctl set-property`, which has words of its own for times. */
export function scopeAssignments(resources: Resources, cgroup2: boolean): string[] {
  const all = Object.entries(properties(resources, cgroup2)).map(([name, value]) => {
    if (name === "CPUQuotaPerSecUSec") return `CPUQuota=${value / BigInt(PERCENT)}%`;
    if (name === "CPUQuotaPeriodUSec") return `CPUQuotaPeriodSec=${value}us`;
    return `${name}=${value === INFINITY ? "infinity" : value}`;
  });
  const lifted = (resources.cpuQuota ?? 0) < 0 ? ["CPUQuota="] : [];
  return [...all, ...lifted, ...scopeCpus(resources, cgroup2)];
}

/** What annotations cannot say: the processors and memory nodes that a container may use. */
export function scopeCpus({ cpusetCpus, cpusetMems }: Resources, cgroup2: boolean): string[] {
  if (!cgroup2) return [];
  return [
    ...(cpusetCpus ? [`AllowedCPUs=${cpusetCpus}`] : []),
    ...(cpusetMems ? [`AllowedMemoryNodes=${cpusetMems}`] : []),
  ];
}

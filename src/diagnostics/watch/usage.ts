/** The watch topics `load` and `usage`, which sample the CPU, memory and network usage of the host and containers. */
import { readFile } from "node:fs/promises";
import type { EngineContext } from "../../engine/context.ts";
import { trafficIn } from "../stats/task-meter.ts";
import { taskIdOf } from "../../engine/swarm/container.ts";
import type { RowSource } from "./row-source.ts";
import type { UsageRow } from "./types.ts";
import { readText } from "../../base/storage/file.ts";

/** One sample of the counters: bytes, and CPU nanoseconds summed over all CPUs. */
export interface Reading {
  readonly atMs: number;
  readonly cpuNs: number;
  readonly memory: number;
  readonly limit: number;
  readonly received: number;
  readonly sent: number;
}

export interface HostReading extends Reading {
  /** The number of CPUs that `cpuNs` covers. */
  readonly cpus: number;
}

const HOST = "host";
const NS_PER_TICK = 1e7;
/** Number of containers read before yielding to the event loop. */
const BATCH_SIZE = 16;

/** The rates between two samples. A counter that was reset yields zero. */
export function usageBetween(before: Reading, now: Reading): Pick<UsageRow, "cpu" | "received" | "sent"> {
  const seconds = Math.max(0.001, (now.atMs - before.atMs) / 1000);
  const rate = (name: "cpuNs" | "received" | "sent") => Math.round(Math.max(0, now[name] - before[name]) / seconds);
  return { cpu: rate("cpuNs"), received: rate("received"), sent: rate("sent") };
}

const textOf = (path: string): Promise<string> => readFile(path, "utf8").catch(() => "");

/** The busy CPU time from /proc/stat. iowait does not count, and guest time is already included in `user`. */
export function busyNs(procStat: string): number {
  const ticks = /^cpu\s+(.*)$/m.exec(procStat)?.[1]?.split(/\s+/).map(Number) ?? [];
  const [user = 0, nice = 0, system = 0, _idle, _iowait, irq = 0, softirq = 0, steal = 0] = ticks;
  return (user + nice + system + irq + softirq + steal) * NS_PER_TICK;
}

export function readHost(atMs: number): HostReading {
  const stat = readText("/proc/stat");
  const info = readText("/proc/meminfo");
  const bytes = (name: string) => 1024 * Number(new RegExp(`^${name}:\\s+(\\d+)`, "m").exec(info)?.[1] ?? 0);
  const limit = bytes("MemTotal");
  const cpus = stat.match(/^cpu\d/gm)?.length ?? 0;
  return { atMs, cpus, cpuNs: busyNs(stat), memory: limit - bytes("MemAvailable"), limit, received: 0, sent: 0 };
}

async function readContainer(ctx: EngineContext, id: string, atMs: number): Promise<Reading | undefined> {
  const container = ctx.registry.byId(id);
  if (!container?.up) return undefined;
  const { hostConfig, state } = container.record;
  try {
    const { cpu, memory } = await ctx.runtime.stats(id);
    // A container on the host network would report the host's traffic.
    const isOwn = hostConfig.NetworkMode !== "host";
    const traffic = trafficIn(isOwn ? await textOf(`/proc/${state.pid}/net/dev`) : "");
    // Exclude the reclaimable page cache, as `docker stats` does.
    const reclaimable = memory.stats.total_inactive_file ?? memory.stats.inactive_file ?? 0;
    return {
      atMs,
      cpuNs: cpu.usageNs,
      memory: Math.max(0, memory.usage - reclaimable),
      limit: memory.limit,
      ...traffic,
    };
  } catch {
    // The container has just exited.
    return undefined;
  }
}

/** With `withContainers`, containers are included, and the host's traffic is the sum of theirs. */
export function usageSource(ctx: EngineContext, withContainers: boolean): RowSource {
  let before = new Map<string, Reading>();
  let rows = new Map<string, UsageRow>();
  return {
    ids: () => [...rows.keys()],
    row: (id) => rows.get(id),
    touched: () => [],
    sample: async () => {
      const now = new Map<string, Reading>([[HOST, readHost(ctx.clock.steady())]]);
      const ids = withContainers ? ctx.registry.all().map(({ record }) => record.id) : [];
      for (let at = 0; at < ids.length; at += BATCH_SIZE) {
        await Promise.all(
          ids.slice(at, at + BATCH_SIZE).map(async (id) => {
            const reading = await readContainer(ctx, id, ctx.clock.steady());
            if (reading) now.set(id, reading);
          }),
        );
        await new Promise(setImmediate);
      }
      const sampled = [...now].flatMap(([id, reading]): UsageRow[] => {
        const former = before.get(id);
        if (!former) return [];
        const task = taskIdOf(ctx.registry.byId(id)?.record);
        return [{ id, task, ...usageBetween(former, reading), memory: reading.memory, limit: reading.limit }];
      });
      const own = sampled.filter(({ id }) => id !== HOST);
      const sum = (name: "received" | "sent") => own.reduce((total, row) => total + row[name], 0);
      const all = sampled.map((row) =>
        row.id === HOST
          ? { ...row, received: sum("received"), sent: sum("sent"), disk: ctx.diskPressure.fullest }
          : row,
      );
      before = now;
      rows = new Map(all.map((row) => [row.id, row]));
    },
  };
}

/** Engine and process metrics, under the names that dockerd and Go's Prometheus client use. */
import { readdirSync } from "node:fs";
import { arch, availableParallelism, release, totalmem } from "node:os";
import { getHeapStatistics } from "node:v8";
import type { EngineContext } from "../../engine/context.ts";
import { COMMIT, VERSION } from "../../engine/version.ts";
import { byLabel, counter, gauge, type MetricFamily } from "./text.ts";

const archNames: Readonly<Record<string, string>> = { x64: "x86_64", arm64: "aarch64" };

export function engineMetrics(ctx: EngineContext): MetricFamily[] {
  const states = new Map([
    ["running", 0],
    ["paused", 0],
    ["stopped", 0],
  ]);
  let restarts = 0;
  let unhealthy = 0;
  for (const { health, record } of ctx.registry.all()) {
    const { status } = record.state;
    // Docker counts a restarting container as running.
    const state =
      status === "paused" ? status : status === "running" || status === "restarting" ? "running" : "stopped";
    states.set(state, (states.get(state) ?? 0) + 1);
    restarts += status === "restarting" ? 1 : 0;
    unhealthy += health?.status === "unhealthy" ? 1 : 0;
  }
  const { containerActions, events, failedProbes, probes } = ctx.counters;
  const { disks } = ctx.diskPressure;
  const info = {
    architecture: archNames[arch()] ?? arch(),
    commit: COMMIT,
    daemon_id: ctx.id,
    graphdriver: "overlay2",
    kernel: release(),
    os_type: "linux",
    version: VERSION,
  };
  return [
    {
      name: "engine_daemon_engine_info",
      help: "Information about the engine and its host.",
      type: "gauge",
      samples: [{ labels: info, value: 1 }],
    },
    gauge("engine_daemon_engine_cpus_cpus", "Number of CPUs on this host.", availableParallelism()),
    gauge("engine_daemon_engine_memory_bytes", "Total memory of this host in bytes.", totalmem()),
    byLabel("gauge", "engine_daemon_container_states_containers", "Number of containers by state.", "state", states),
    {
      name: "engine_daemon_container_actions_seconds",
      help: "Duration of successful container actions in seconds.",
      type: "histogram",
      samples: [...containerActions].map(([action, value]) => ({ labels: { action }, value })),
    },
    counter("engine_daemon_events_total", "Number of events emitted on this host.", events),
    counter("engine_daemon_health_checks_total", "Number of health checks run.", probes),
    counter("engine_daemon_health_checks_failed_total", "Number of failed health checks.", failedProbes),
    gauge(
      "skein_containers_restarting",
      "Number of containers waiting to be restarted by their restart policy.",
      restarts,
    ),
    gauge("skein_containers_unhealthy", "Number of unhealthy containers.", unhealthy),
    byLabel(
      "gauge",
      "skein_disk_free_bytes",
      "Available space on each file system of the data root.",
      "path",
      new Map(disks.map(({ path, free }) => [path, free])),
    ),
    byLabel(
      "gauge",
      "skein_disk_size_bytes",
      "Size of each file system of the data root.",
      "path",
      new Map(disks.map(({ path, total }) => [path, total])),
    ),
  ];
}

const startedAt = Date.now() / 1000 - process.uptime();

export function processMetrics({ counters }: EngineContext): MetricFamily[] {
  counters.watchLoop();
  const { user, system } = process.cpuUsage();
  const { active, idle } = performance.eventLoopUtilization();
  return [
    counter("process_cpu_seconds_total", "User and system CPU time of skeind in seconds.", (user + system) / 1e6),
    gauge("process_resident_memory_bytes", "Resident memory of skeind in bytes.", process.memoryUsage.rss()),
    gauge(
      "nodejs_heap_size_used_bytes",
      "Used JavaScript heap of skeind in bytes.",
      getHeapStatistics().used_heap_size,
    ),
    gauge("process_open_fds", "Number of open file descriptors of skeind.", readdirSync("/proc/self/fd").length),
    gauge("process_start_time_seconds", "Start time of skeind in seconds since the Unix epoch.", startedAt),
    {
      name: "skein_event_loop_delay_seconds",
      help: "Event-loop delay in seconds, sampled once a second after the first scrape.",
      type: "histogram",
      samples: [{ value: counters.delay }],
    },
    counter("skein_event_loop_active_seconds_total", "Time that the event loop was busy, in seconds.", active / 1000),
    counter("skein_event_loop_idle_seconds_total", "Time that the event loop was idle, in seconds.", idle / 1000),
  ];
}

/** This host's engine and its process, by the names that dockerd and Go's programs have for them. */
import { readdirSync } from "node:fs";
import { arch, availableParallelism, release, totalmem } from "node:os";
import type { EngineContext } from "../context.ts";
import { COMMIT, VERSION } from "../version.ts";
import { byLabel, counter, gauge, type MetricFamily } from "./text.ts";

const archWords: Readonly<Record<string, string>> = { x64: "x86_64", arm64: "aarch64" };

export function engineMetrics(ctx: EngineContext, id: string): MetricFamily[] {
  const states = new Map([
    ["running", 0],
    ["paused", 0],
    ["stopped", 0],
  ]);
  let restarts = 0;
  let unhealthy = 0;
  for (const { health, record } of ctx.registry.all()) {
    const { status } = record.state;
    // Docker counts what is between two runs as running.
    const state =
      status === "paused" ? status : status === "running" || status === "restarting" ? "running" : "stopped";
    states.set(state, (states.get(state) ?? 0) + 1);
    restarts += status === "restarting" ? 1 : 0;
    unhealthy += health?.status === "unhealthy" ? 1 : 0;
  }
  const { containerActions, events, failedProbes, probes } = ctx.tally;
  const info = {
    ...{ architecture: archWords[arch()] ?? arch(), commit: COMMIT, daemon_id: id, graphdriver: "overlay2" },
    ...{ kernel: release(), os_type: "linux", version: VERSION },
  };
  return [
    {
      ...{ name: "engine_daemon_engine_info", help: "The engine and the host that it runs on.", type: "gauge" },
      samples: [{ labels: info, value: 1 }],
    },
    gauge("engine_daemon_engine_cpus_cpus", "Processors of this host.", availableParallelism()),
    gauge("engine_daemon_engine_memory_bytes", "Memory of this host.", totalmem()),
    byLabel("gauge", "engine_daemon_container_states_containers", "Containers by state.", "state", states),
    {
      name: "engine_daemon_container_actions_seconds",
      help: "How long actions on containers took.",
      type: "histogram",
      samples: [...containerActions].map(([action, value]) => ({ labels: { action }, value })),
    },
    counter("engine_daemon_events_total", "Events of this host.", events),
    counter("engine_daemon_health_checks_total", "Health checks that were run.", probes),
    counter("engine_daemon_health_checks_failed_total", "Health checks that failed.", failedProbes),
    gauge("skein_containers_restarting", "Containers that wait for their restart policy.", restarts),
    gauge("skein_containers_unhealthy", "Containers whose health check fails.", unhealthy),
  ];
}

const startedAt = Date.now() / 1000 - process.uptime();

export function processMetrics({ tally }: EngineContext): MetricFamily[] {
  tally.watchLoop();
  const { user, system } = process.cpuUsage();
  const { active, idle } = performance.eventLoopUtilization();
  return [
    counter("process_cpu_seconds_total", "Processor time of skeind.", (user + system) / 1e6),
    gauge("process_resident_memory_bytes", "Memory of skeind.", process.memoryUsage.rss()),
    gauge("process_open_fds", "Open files of skeind.", readdirSync("/proc/self/fd").length),
    gauge("process_start_time_seconds", "When skeind was started, since the epoch.", startedAt),
    {
      name: "skein_event_loop_delay_seconds",
      help: "How late the event loop came to what was due, looked at each second.",
      type: "histogram",
      samples: [{ value: tally.delay }],
    },
    counter("skein_event_loop_active_seconds_total", "Time that the event loop was at work.", active / 1000),
    counter("skein_event_loop_idle_seconds_total", "Time that the event loop waited.", idle / 1000),
  ];
}
